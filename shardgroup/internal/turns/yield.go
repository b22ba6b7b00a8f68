package turns

import (
	"os"
	"runtime"
	"sync"
	"syscall"
)

// yield returns after the runnable goroutines have run, including those with pending network input. runtime.Gosched is not
// enough: while any goroutine is runnable, Go polls the network only every 10 ms. So yield writes a byte to a pipe, and waits
// for it through the network poller.
func yield() {
	p, _ := pipes.Get().(*pipe)
	if p == nil {
		p = newPipe()
	}
	if p == nil || !p.round() {
		runtime.Gosched() // fallback if the process is out of file descriptors
		return
	}
	pipes.Put(p)
}

// pipes is a pool of empty pipes. The garbage collector closes the unused ones.
var pipes sync.Pool

type pipe struct {
	in, out *os.File
	ready   syscall.RawConn // raw connection of out, used to wait in the poller
	signal  [1]byte
}

// newPipe returns nil if the pipe cannot be created.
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

// round sends a byte through the pipe, waits for it in the network poller, and reports success. It cannot use a plain Read, which
// would get the byte at once without entering the poller.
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
