package subprocess

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

// Linux kills children with a death signal when the thread that made them ends,
// not the process. So one thread, which never ends, makes them all.
var pinned = sync.OnceValue(func() chan<- start {
	starts := make(chan start)
	go func() {
		runtime.LockOSThread()
		for s := range starts {
			s.done <- s.command.Start()
		}
	}()
	return starts
})

type start struct {
	command *exec.Cmd
	done    chan error
}

// startChild starts a command that does not outlive this process, however this process ends.
func startChild(command *exec.Cmd) error {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	done := make(chan error)
	pinned() <- start{command, done}
	return <-done
}
