// Package local runs what is measured on this machine: a server of its own, or a cluster of nodes, as processes of
// the binary that measures. They are started, stopped, killed, and looked at from outside.
package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/subprocess"
)

const (
	startLimit  = 5 * time.Minute
	stderrBytes = 4 << 10
	readyPoll   = 2 * time.Millisecond
)

// StopLimit is how long a process may take to stop.
const StopLimit = time.Minute

// process is a server that is started again and again. Its errors quote the end of its standard error.
type process struct {
	executable string
	args       []string
	// Variables beside those of this process.
	env []string
	// Of its HTTP server, which says whether it is ready.
	http string

	// It is nil before the start, and after stop or kill. It stays if the server ends by itself, so that stop reports why.
	child  *subprocess.Process
	stderr *tailBuffer
}

// start does not wait until the process is ready.
func (p *process) start() error {
	p.stderr = &tailBuffer{}
	child := &subprocess.Process{
		Name: p.executable, Path: p.executable, Args: p.args, Env: p.env, Stderr: p.stderr,
		ReadyURL: "http://" + p.http + "/readyz", ReadyPoll: readyPoll,
	}
	if err := child.Start(); err != nil {
		return err
	}
	p.child = child
	return nil
}

func (p *process) running() bool { return p.child != nil }

func (p *process) pid() int { return p.child.PID() }

// ready waits until the process says that it is.
func (p *process) ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, startLimit, fmt.Errorf("not ready within %s", startLimit))
	defer cancel()
	child := p.child
	err := child.AwaitReady(ctx)
	switch {
	case err == nil:
		return nil
	case child.Running():
		return fmt.Errorf("%w: %s", err, p.stderr.text())
	}
	p.child = nil
	return fmt.Errorf("it ended before it was ready: %w: %s", errors.Join(child.End(), errEarly), p.stderr.text())
}

var errEarly = errors.New("nobody asked it to")

// stop asks the process to stop; it is killed if it does not.
func (p *process) stop() error {
	if !p.running() {
		return nil
	}
	child := p.child
	if err := child.Terminate(StopLimit); child.Running() && !errors.Is(err, os.ErrProcessDone) {
		return errors.Join(err, p.kill())
	}
	<-child.Exited()
	p.child = nil
	if err := child.End(); err != nil {
		return fmt.Errorf("it ended with %w: %s", err, p.stderr.text())
	}
	return nil
}

// kill ends the process as kill -9 does.
func (p *process) kill() error {
	if !p.running() {
		return nil
	}
	err := p.child.Kill()
	p.child = nil
	return err
}

// tailBuffer keeps the end of what is written. It is safe for concurrent use.
type tailBuffer struct {
	mu      sync.Mutex
	content []byte
}

func (b *tailBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.content = append(b.content, p...)
	if extra := len(b.content) - stderrBytes; extra > 0 {
		b.content = bytes.Clone(b.content[extra:])
	}
	return len(p), nil
}

func (b *tailBuffer) text() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.content)
}
