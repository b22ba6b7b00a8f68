//go:build !linux

package subprocess

import "os/exec"

// startChild starts a command. Only Linux can end it together with this process.
func startChild(command *exec.Cmd) error { return command.Start() }
