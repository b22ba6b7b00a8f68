package turns

import (
	"os"
	"runtime"
	"sync"
	"syscall"
)

// yield returns once the goroutines that are ready have had a processor, also those that the network has
// something for. runtime.Gosched is not enough: while any goroutine is ready, Go looks at the network only
// every 10 ms. So this one waits for the network, too: for a byte that it has written to a pipe itself.
func yield() {
	p, _ := pipes.Get().(*pipe)
	if p == nil {
		p = newPipe()
	}
	if p == nil || !p.round() {
		runtime.Gosched() // no file descriptor is left
		return
	}
	pipes.Put(p)
}

// pipes are empty. The garbage collector closes those that nobody uses.
var pipes sync.Pool

type pipe struct {
	in, out *os.File
	ready   syscall.RawConn // of out
	signal  [1]byte
}

// newPipe returns nil if there is none.
func newPipe() *pipe {
	out, in, err := os.Pipe()
	if err != nil {
		return nil
	}
	ready, err := out.SyscallConn()
	if err != nil {
		return nil
	}
	return &pipe{in: in, out: out, ready: ready}
}

// round sends a byte through the pipe, and reports whether it came. A plain Read would find it without waiting.
func (p *pipe) round() bool {
	var fault error
	sent := false
	err := p.ready.Read(func(uintptr) (done bool) {
		if sent {
			return true
		}
		_, fault = p.in.Write(p.signal[:])
		sent = true
		return fault != nil
	})
	if err != nil || fault != nil {
		return false
	}
	_, err = p.out.Read(p.signal[:])
	return err == nil
}
