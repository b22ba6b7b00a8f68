package objectstest

import "syscall"

// endWithParent makes the kernel kill the server if the test process dies.
func endWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
