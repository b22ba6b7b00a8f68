package turns

import (
	"os"
	"runtime"
	"sync/atomic"
	"testing"
)

// With a single CPU, a goroutine whose network input has arrived runs within a few calls of yield. It would take thousands of calls of
// runtime.Gosched.
func TestYieldLetsInputIn(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	var read atomic.Int64
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			if _, err := out.Read(make([]byte, 1)); err != nil {
				return
			}
			read.Add(1)
		}
	}()
	const rounds = 50
	yields := 0
	for sent := range int64(rounds) {
		if _, err := in.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		for ; read.Load() == sent; yields++ {
			yield()
		}
	}
	_ = in.Close()
	<-ended
	_ = out.Close()
	if yields > 10*rounds {
		t.Errorf("%d yields for %d inputs", yields, rounds)
	}
}
