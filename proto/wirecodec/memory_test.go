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
		must(take(second, 700)) // goes beyond
		must(take(second, 700))
		begun := time.Now()
		if err := take(third, 500); !errors.Is(err, ErrNoMemory) || time.Since(begun) != beginningAge {
			t.Errorf("a third one: %v after %s", err, time.Since(begun))
		}
		must(take(third, 128)) // what is small never waits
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

// A call that gets a little now and then is refused as soon as one that gets nothing.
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

// Short waits do not end a call, however long it has worked.
func TestWorkIsNoWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(2500 << 10)
		m.gc = func() {}
		m.Share().TryTake(2 << 20) // goes beyond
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

// Large answers begin only if those before leave room for one like them, and if there is, they do.
func TestLargeAnswersBeginIfTheyMayFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(1000 << 20) // 300 MiB for large ones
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

// While a huge answer is built only ordinary ones grow, unless it stands still.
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

// What is complete is not taken for the beginning of a huge answer.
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

// A call that is old already waits for a slow collection of garbage all the same.
func TestCollectionsAreWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(10 << 20)
		m.gc = func() { time.Sleep(3 * leastWait) }
		m.garbage.doomed = m.bound
		s := m.Share()
		time.Sleep(time.Minute)
		if err := s.Take(t.Context(), 1<<20); err != nil {
			t.Error(err)
		}
	})
}

// Of a burst of ordinary answers those begin that can all end. Small ones pass the others.
func TestBurstsBeginAsFarAsTheyFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(500 << 20) // 200 MiB for all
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

// Work counts against the second of a call that has little yet, and not against that of a large one.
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
			m.Share().TryTake(20 << 20) // goes beyond
			s, begun := m.Share(), time.Now()
			time.Sleep(c.work)
			if err := s.Take(t.Context(), c.bytes); !errors.Is(err, ErrNoMemory) || time.Since(begun) != c.refused {
				t.Errorf("%+v: %v after %s", c, err, time.Since(begun))
			}
		})
	}
}

// An answer that was built and waits to be sent lets another one go beyond the bound, if
// there is room for it.
func TestBuiltAnswersMakeWay(t *testing.T) {
	m := NewMemory(2500 << 10)
	other, large, next := m.Share(), m.Share(), m.Share()
	if !other.TryTake(900<<10) || !large.TryTake(400<<10) {
		t.Fatal("no room")
	}
	if large.keep(1 << 30); next.TryTake(500 << 10) {
		t.Error("two went beyond the bound")
	}
	if other.Close(); m.beyond != nil {
		t.Error("the built one still stands in the way")
	}
	other = m.Share()
	if err := other.Take(t.Context(), 800<<10); err != nil { // once the first one's garbage is gone
		t.Fatal(err)
	}
	if other.keep(100 << 10); other.held != 100<<10 || m.used != 372<<10 {
		t.Errorf("an answer of 100 KiB holds %d bytes, all hold %d", other.held, m.used)
	}
	if err := next.Take(t.Context(), 5000<<10); err != nil {
		t.Errorf("the next one: %v", err)
	}
}

// While compressed answers that wait for their clients take all that there is, none goes beyond
// the bound.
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
	if err := m.Share().Take(t.Context(), 5000<<10); err != nil { // once the garbage is gone
		t.Error(err)
	}
}

// Clients that take their large answers slowly leave room for ordinary ones.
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

// Whatever calls take, some always end, the bound holds, and in the end all is given back.
func TestMemoryIsNeitherLostNorExceeded(t *testing.T) {
	const bytes, largest = 64 << 20, 20 << 20
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 2))
			m := NewMemory(bytes)
			m.gc = func() {} // there are no answers to collect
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
