package clustertest

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
)

// BlockLog restarts the node with its output going into a pipe that is full, and that nobody reads. The returned function removes
// the pipe, once the process has exited.
func (n *Node) BlockLog() (remove func() error, err error) {
	pipe := fullPipe(filepath.Join(n.folder, "log-pipe"))
	if err := errors.Join(n.Process.Kill(), syscall.Mkfifo(string(pipe), 0o600)); err != nil {
		return nil, err
	}
	fd, err := syscall.Open(string(pipe), syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	for err == nil {
		_, err = syscall.Write(fd, make([]byte, 4096))
	}
	n.Process.Memory = pipe
	remove = func() error {
		n.Process.Memory = nil
		return errors.Join(syscall.Close(fd), os.Remove(string(pipe)))
	}
	return remove, n.Start()
}

// fullPipe is the path of a named pipe. Like a Memory, it wraps a process's command.
type fullPipe string

func (p fullPipe) Command(path string, args []string) *exec.Cmd {
	return exec.Command("/bin/sh", append([]string{"-c", `exec "$@" >"$0" 2>&1`, string(p), path}, args...)...)
}

// Starve lets the node run only for a moment after each pause, as a full machine or a low CPU limit would. It needs no privilege,
// because it uses signals. The returned function ends the fault.
func (n *Node) Starve(pause time.Duration) (feed func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for retry.Pause(ctx, 20*time.Millisecond) {
			_ = n.Process.Stop() // The process may have exited.
			retry.Pause(ctx, pause)
			_ = n.Process.Continue()
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}
