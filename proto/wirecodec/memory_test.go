package wirecodec

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestAnswersWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(2500 << 10)
		take := func(s *Share, kib int64) error { return s.Take(t.Context(), kib<<10) }
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		first, second, third := m.Share(), m.Share(), m.Share()
		must(take(first, 900))
		must(take(second, 700)) // exceeds the shared limit
		must(take(second, 700))
		begun := time.Now()
		if err := take(third, 500); !errors.Is(err, ErrNoMemory) || time.Since(begun) != beginningAge {
			t.Errorf("a third one: %v after %s", err, time.Since(begun))
		}
		must(take(third, 128)) // a small response never waits
		if third.TryTake(500 << 10) {
			t.Error("there was room for a third one")
		}
		third.Close()
		third = m.Share()
		time.AfterFunc(beginningAge/2, second.Close)
		must(take(third, 500))
		if _, waiting, refused := m.Used(); waiting != 0 || refused != 1 {
			t.Errorf("%d wait, %d were refused", waiting, refused)
		}
		gone, leave := context.WithCancel(t.Context())
		leave()
		if err := m.Share().Take(gone, 700<<10); !errors.Is(err, context.Canceled) {
			t.Errorf("a client that left: %v", err)
		}
		first.Close()
		first.Close()
		third.Close()
		if used, _, _ := m.Used(); used != 0 {
			t.Errorf("%d bytes are left", used)
		}
	})
}

// A call's waits for memory add up towards one timeout. So a call that occasionally gets a little memory is refused after the same
// total wait as a call that gets none.
func TestWaitsAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(2500 << 10)
		m.gc = func() {}
		for i := range 10 {
			other := m.Share()
			if other.TakeComplete(t.Context(), freeShare+100<<10) != nil {
				t.Fatal("no room")
			}
			time.AfterFunc(time.Duration(i+1)*beginningAge*2/5, other.Close)
		}
		if m.Share().TakeComplete(t.Context(), 1<<20) != nil || m.beyond == nil {
			t.Fatal("none goes beyond")
		}
		s, begun := m.Share(), time.Now()
		var err error
		for range 8 {
			if err = s.Take(t.Context(), 100<<10); err != nil {
				break
			}
		}
		if !errors.Is(err, ErrNoMemory) || time.Since(begun) != beginningAge || s.held == 0 {
			t.Errorf("%v after %s, with %d bytes", err, time.Since(begun), s.held)
		}
	})
}

// Only waiting counts towards a call's timeout, not the time that it spends working.
func TestWorkIsNoWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(2500 << 10)
		m.gc = func() {}
		m.Share().TryTake(2 << 20) // exceeds the shared limit
		s := m.Share()
		s.TryTake(freeShare)
		for i := range 5 {
			other := m.Share()
			if !other.TryTake(freeShare + m.bound - s.held) {
				t.Fatal("no room")
			}
			time.AfterFunc(leastWait/2, other.Close)
			if err := s.Take(t.Context(), 1<<10); err != nil {
				t.Fatalf("after %d short waits: %v", i, err)
			}
			time.Sleep(memoryWait / 2)
		}
	})
}

// A large response is admitted if, and only if, there is room for it to grow as large as the recent large responses did.
func TestLargeAnswersBeginIfTheyMayFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(1000 << 20) // 300 MiB for large responses
		m.gc = func() {}
		atOnce := func(size int64) int {
			var begun []*Share
			for s := m.Share(); s.TryTake(2 * passingShare); s = m.Share() {
				begun = append(begun, s)
			}
			for _, s := range begun {
				if err := s.Take(t.Context(), freeShare+size-2*passingShare); err != nil {
					t.Fatalf("one that has begun does not get %d bytes: %v", size, err)
				}
				s.Close()
			}
			m.garbage = garbage{}
			return len(begun)
		}
		if n := atOnce(200 << 20); n != 2 {
			t.Errorf("%d begin at first", n)
		}
		if n := atOnce(30 << 20); n != 1 {
			t.Errorf("%d begin after huge ones", n)
		}
		for range 3 {
			atOnce(30 << 20)
		}
		if n := atOnce(30 << 20); n != 10 {
			t.Errorf("%d begin after some that take a tenth of the room", n)
		}
	})
}

// While a huge response grows, only ordinary responses are admitted. If it stalls, large ones are admitted too.
func TestStalledAnswersHoldUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(512 << 20)
		if !m.Share().TryTake(100<<20) || !m.Share().TryTake(passingShare) {
			t.Fatal("no room")
		}
		if m.Share().TryTake(2 * passingShare) {
			t.Error("a large one begins at once")
		}
		if err := m.Share().Take(t.Context(), 2*passingShare); err != nil {
			t.Errorf("another is refused, although there is room: %v", err)
		}
	})
}

// TakeComplete succeeds whenever enough memory is free. It does not treat the request as the start of a response that may grow huge.
func TestCompleteAnswersNeedOnlyRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(512 << 20)
		m.Share().TryTake(100 << 20)
		begun, s := time.Now(), m.Share()
		if err := s.TakeComplete(t.Context(), 2*passingShare); err != nil || time.Since(begun) > 0 || s.class != small {
			t.Errorf("%v after %s", err, time.Since(begun))
		}
	})
}

// Even a call that has used up its normal waiting time waits for a slow garbage collection.
func TestCollectionsAreWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(10 << 20)
		m.gc = func() { time.Sleep(3 * leastWait) }
		m.garbage.beingFreed = m.bound
		s := m.Share()
		time.Sleep(time.Minute)
		if err := s.Take(t.Context(), 1<<20); err != nil {
			t.Error(err)
		}
	})
}

// In a burst of ordinary responses, only as many are admitted as can finish. Small responses skip the queue.
func TestBurstsBeginAsFarAsTheyFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(500 << 20) // a shared limit of 200 MiB
		m.gc = func() {}
		var begun []*Share
		for s := m.Share(); s.TryTake(2 * freeShare); s = m.Share() {
			begun = append(begun, s)
		}
		if len(begun) != 50 || !m.Share().TryTake(freeShare) {
			t.Fatalf("%d begin, or a small one does not", len(begun))
		}
		for _, s := range begun {
			if !s.TryTake(passingShare-freeShare) || s.memory.beyond != nil {
				t.Fatal("one that has begun does not fit")
			}
		}
	})
}

// A call that needs little memory is refused within a second of the call's start. A call that needs much memory may wait for a full
// second before it is refused.
func TestWhenRefusalsCome(t *testing.T) {
	for _, c := range []struct {
		bytes         int64
		work, refused time.Duration
	}{
		{2 * passingShare, 0, beginningAge},
		{2 * passingShare, beginningAge / 2, beginningAge},
		{2 * passingShare, time.Minute, time.Minute + leastWait},
		{2 * beginningShare, time.Minute, time.Minute + memoryWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := NewMemory(10 << 20)
			m.Share().TryTake(20 << 20) // exceeds the shared limit
			s, begun := m.Share(), time.Now()
			time.Sleep(c.work)
			if err := s.Take(t.Context(), c.bytes); !errors.Is(err, ErrNoMemory) || time.Since(begun) != c.refused {
				t.Errorf("%+v: %v after %s", c, err, time.Since(begun))
			}
		})
	}
}

// Only one call at a time may exceed the shared limit. Once that call's response is complete and fits within the limit, another call
// may exceed the limit.
func TestBuiltAnswersMakeWay(t *testing.T) {
	m := NewMemory(2500 << 10)
	other, large, next := m.Share(), m.Share(), m.Share()
	if !other.TryTake(900<<10) || !large.TryTake(400<<10) {
		t.Fatal("no room")
	}
	large.keep(1 << 30)
	if next.TryTake(500 << 10) {
		t.Error("two went beyond the bound")
	}
	other.Close()
	if m.beyond != nil {
		t.Error("the built one still stands in the way")
	}
	other = m.Share()
	if err := other.Take(t.Context(), 800<<10); err != nil { // succeeds once the first response's garbage is collected
		t.Fatal(err)
	}
	other.keep(100 << 10)
	if other.held != 100<<10 || m.used != 372<<10 {
		t.Errorf("an answer of 100 KiB holds %d bytes, all hold %d", other.held, m.used)
	}
	if err := next.Take(t.Context(), 5000<<10); err != nil {
		t.Errorf("the next one: %v", err)
	}
}

// Normally one call may exceed the shared limit. That is not allowed while compressed responses that wait to be sent use up the limit.
func TestCompressedAnswersStandInTheWay(t *testing.T) {
	m := NewMemory(2500 << 10)
	pool := m.Pool()
	var pieces []*[]byte
	for range 1 + 1000<<10/pieceBytes {
		pieces = append(pieces, pool.Get(pieceBytes))
	}
	if m.Share().TryTake(freeShare + 1) {
		t.Error("there was room for another one")
	}
	if !m.Share().TryTake(freeShare) {
		t.Error("a small one has to wait")
	}
	for _, piece := range pieces {
		pool.Put(piece)
	}
	if used, _, _ := m.Used(); used != 0 {
		t.Errorf("%d bytes are left", used)
	}
	if err := m.Share().Take(t.Context(), 5000<<10); err != nil { // succeeds once the garbage is collected
		t.Error(err)
	}
}

// Clients that read large responses slowly leave room for ordinary responses.
func TestLargeAnswersLeaveRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(512 << 20)
		large := 0
		for range 10 {
			s := m.Share()
			if s.Take(t.Context(), 60<<20) == nil {
				large++
			}
		}
		if large != 3 {
			t.Errorf("%d large ones at a time, want two and one beyond the bound", large)
		}
		for range 10 {
			if !m.Share().TryTake(4 << 20) {
				t.Fatal("no room for ten ordinary ones")
			}
		}
	})
}

// Under random load, some calls always finish, the limit holds, and all memory is released in the end.
func TestMemoryIsNeitherLostNorExceeded(t *testing.T) {
	const bytes, largest = 64 << 20, 20 << 20
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 2))
			m := NewMemory(bytes)
			m.gc = func() {} // the test allocates no real responses
			var calls sync.WaitGroup
			var mu sync.Mutex
			ended := 0
			for range 100 {
				size, pause := random.Int64N(largest), time.Duration(random.IntN(3000))*time.Millisecond
				calls.Go(func() {
					time.Sleep(pause)
					s := m.Share()
					defer s.Close()
					for taken := int64(0); taken < size; taken += 1 << 20 {
						if err := s.Take(t.Context(), 1<<20); err != nil {
							if !errors.Is(err, ErrNoMemory) {
								t.Error(err)
							}
							return
						}
						time.Sleep(time.Millisecond)
						if used, _, _ := m.Used(); used > bytes*2/5+largest+1<<20 {
							t.Errorf("%d bytes are in use", used)
						}
					}
					s.keep(size / 2)
					time.Sleep(pause / 10)
					mu.Lock()
					ended++
					mu.Unlock()
				})
			}
			calls.Wait()
			if used, waiting, _ := m.Used(); used != 0 || waiting != 0 || m.beyond != nil || ended == 0 {
				t.Errorf("seed %d: %s", seed, fmt.Sprint(used, " bytes are left, ", waiting, " wait, ", ended, " ended"))
			}
		})
	}
}
