package scenario_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

var small = generate.Settings{Seed: 3, Blocks: 400, Days: 0.5}

func calls(callers int, n uint64) pace.Options { return pace.Options{Callers: callers, Calls: n} }

func summary(t *testing.T, m *pace.Measurement, err error) pace.Summary {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	s, err := m.Summary()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func loaded(t *testing.T, b bug, settings generate.Settings) (*scenario.Session, *generate.Generator) {
	t.Helper()
	session, g := newSession(t, b, settings)
	m, err := session.Load(t.Context(), settings.Blocks, calls(4, 0))
	summary(t, m, err)
	if session.Added() != settings.Blocks {
		t.Fatalf("%d blocks are there", session.Added())
	}
	return session, g
}

func TestRightAnswers(t *testing.T) {
	slowtest.Skip(t)
	for _, shape := range []generate.Shape{generate.Standard, generate.Real} {
		settings := small
		settings.Shape = shape
		// A server that occasionally rejects calls must still pass the checks.
		session, g := loaded(t, flaky, settings)
		m, err := session.Write(t.Context(), calls(4, 50))
		if s := summary(t, m, err); s.Failed == 0 || s.Answered+s.Failed != 50 {
			t.Errorf("%+v", s)
		}
		found := map[string]uint64{}
		for _, kind := range scenario.Kinds(g) {
			m, asked, err := session.Ask(t.Context(), kind, calls(2, 16))
			if s := summary(t, m, err); s.Wrong > 0 || s.Answered != 16 {
				t.Errorf("%s, %s: %+v", shape, kind.Name, s)
			}
			found[kind.Name] = asked.Items
			// Each of the pool's 8 queries was sent twice.
			if asked.Items != 2*asked.Expected.Count {
				t.Errorf("%s, %s: %d items, want twice %d", shape, kind.Name, asked.Items, asked.Expected.Count)
			}
		}
		for _, name := range []string{"tenant-1h-service", "tenant-24h", "tenants-6h", "labels-24h"} {
			if found[name] == 0 {
				t.Errorf("%s: %s finds nothing", shape, name)
			}
		}
	}
}

// A response to a hinted query may have blocks without the service, but no wrong or repeated ones.
func TestHintedAnswers(t *testing.T) {
	slowtest.Skip(t)
	settings := small
	settings.Shape, settings.Days = generate.Real, 0.1
	for b, wrong := range map[bug]bool{unpruned: false, twice: true, lastTwice: true, stray: true, other: true} {
		for _, prunes := range []bool{false, true} {
			session, g, f := newFake(t, b, settings)
			f.prunes = prunes
			m, err := session.Load(t.Context(), settings.Blocks, calls(4, 0))
			summary(t, m, err)
			kind := scenario.Kinds(g)[0]
			m, asked, err := session.Ask(t.Context(), kind, calls(1, 8))
			if s := summary(t, m, err); s.Wrong > 0 != wrong || kind.Queries[0].Service == "" {
				t.Errorf("%q, prunes %v: %+v", b, prunes, s)
			}
			if spare := asked.Items > asked.Expected.Count; !wrong && spare == prunes {
				t.Errorf("prunes %v: %d blocks were returned, and %d expected", prunes, asked.Items, asked.Expected.Count)
			}
		}
	}
}

func TestWrongAnswers(t *testing.T) {
	slowtest.Skip(t)
	for b, want := range map[bug]string{
		lose: "lost, such as [", twice: "1 unexpected, such as [", stray: "1 unexpected, such as [01M80E7JAR10CSPS1GYJMT6K45]",
		other: "1 different, such as [", noLabels: "digest",
	} {
		t.Run(string(b), func(t *testing.T) {
			session, g := loaded(t, b, small)
			for _, kind := range scenario.Kinds(g) {
				if kind.Labels != (b == noLabels) || kind.Name == "tenant-7d-rare" {
					continue
				}
				m, _, err := session.Ask(t.Context(), kind, calls(1, 8))
				s := summary(t, m, err)
				if s.Wrong > 0 && !strings.Contains(s.WrongExamples[0], want) {
					t.Errorf("%s: %q does not say %q", kind.Name, s.WrongExamples[0], want)
				}
				if (kind.Name == "tenant-24h" || kind.Labels) && s.Wrong == 0 {
					t.Errorf("%s: nothing is wrong", kind.Name)
				}
			}
		})
	}
}

// Queries that run during writes must find all blocks that were acknowledged before the query started.
func TestMixed(t *testing.T) {
	slowtest.Skip(t)
	for b, wrong := range map[bug]bool{none: false, flaky: false, restless: true, twice: true, lastTwice: true, lastOther: true} {
		t.Run(string(b), func(t *testing.T) {
			session, g := loaded(t, b, small)
			kind := scenario.Kinds(g)[1]
			end := g.Settings().End
			for i := range kind.Queries {
				kind.Queries[i].From, kind.Queries[i].To = end-1000, end+1000 // include the fresh blocks
			}
			if err := session.Prepare(t.Context(), kind); err != nil {
				t.Fatal(err)
			}
			// The expected responses are calculated before these adds, so the checks must also account for the blocks added since.
			_, err := session.Together(t.Context(), []scenario.Group{{Options: calls(2, 20)}})
			if err != nil {
				t.Fatal(err)
			}
			done, err := session.Together(t.Context(), []scenario.Group{{Kind: &kind, Options: calls(2, 200)}, {Options: calls(2, 300)}})
			if err != nil {
				t.Fatal(err)
			}
			s := summary(t, done[0].Measurement, nil)
			if (s.Wrong > 0) != wrong {
				t.Errorf("%d wrong: %q", s.Wrong, s.WrongExamples)
			}
			if w := summary(t, done[1].Measurement, nil); w.Answered < 200 || done[0].Items == 0 || session.Added() < small.Blocks+320 {
				t.Errorf("%d written, %d found", w.Answered, done[0].Items)
			}
		})
	}
}

// Mixed can be called repeatedly. Each call expects the blocks that are stored at the time that it starts.
func TestMixedAgain(t *testing.T) {
	slowtest.Skip(t)
	for b, wrong := range map[bug]bool{none: false, twice: true} {
		t.Run(string(b), func(t *testing.T) {
			session, g := loaded(t, b, small)
			kind := scenario.Kinds(g)[1]
			end := g.Settings().End
			for i := range kind.Queries {
				kind.Queries[i].From, kind.Queries[i].To = end-3600_000, end+1000 // cover both stored and fresh blocks
			}
			expected := -1
			for range 2 {
				before := session.Added()
				asked, written, found, err := mixed(t.Context(), session, kind, calls(2, 100), calls(2, 150))
				if s := summary(t, asked, err); s.Answered != 100 || (s.Wrong > 0) != wrong {
					t.Errorf("%d answered, %d wrong: %q", s.Answered, s.Wrong, s.WrongExamples)
				}
				if w := summary(t, written, nil); w.Answered != 150 || session.Added() < before+150 {
					t.Errorf("%d written, %d more are there", w.Answered, session.Added()-before)
				}
				if found.Items == 0 || int(found.Expected.Count) <= expected {
					t.Errorf("%d found, %d expected after %d", found.Items, found.Expected.Count, expected)
				}
				expected = int(found.Expected.Count)
			}
			if _, _, _, err := mixed(t.Context(), session, scenario.Kind{Name: "none"}, calls(1, 1), calls(1, 1)); err == nil {
				t.Error("nobody asked anything, without an error")
			}
		})
	}
}

func TestCompaction(t *testing.T) {
	slowtest.Skip(t)
	for b, wrong := range map[bug]bool{none: false, cleanup: false, merging: false, forget: true, keep: true} {
		for _, shape := range []generate.Shape{generate.Standard, generate.Real} {
			t.Run(string(b)+" "+string(shape), func(t *testing.T) {
				settings := small
				settings.Shape, settings.Shards = shape, 2
				session, _ := loaded(t, b, settings)
				if err := session.CheckBytes(t.Context()); err != nil {
					t.Fatal("before:", err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				m, done, err := session.Compact(ctx, scenario.CompactOptions{Slots: 3, Quiet: 200 * time.Millisecond}, pace.Options{Callers: 2})
				summary(t, m, err)
				if done.Jobs < 35 || done.Sources != 10*done.Jobs || done.Results < done.Jobs {
					t.Errorf("%+v", done)
				}
				var bad *scenario.WrongError
				if err := session.CheckBytes(t.Context()); errors.As(err, &bad) != wrong || err != nil && !wrong {
					t.Errorf("checked: %v", err)
				}
			})
		}
	}
}

func TestWriteAndLoadCount(t *testing.T) {
	session, _ := newSession(t, none, small)
	m, err := session.Write(t.Context(), calls(1, 100))
	summary(t, m, err)
	if session.Added() < 100 || session.Added() > 102 {
		t.Errorf("%d blocks are there", session.Added())
	}
	if _, err := session.Load(t.Context(), 10, calls(1, 0)); err == nil {
		t.Error("loads what is there")
	}
}

// mixed runs queries and adds concurrently. It calls Together with one group of callers for the queries and one for the adds.
func mixed(ctx context.Context, s *scenario.Session, kind scenario.Kind, asks, writes pace.Options,
) (asked, written *pace.Measurement, found scenario.Asked, err error) {
	if err := s.Prepare(ctx, kind); err != nil {
		return nil, nil, scenario.Asked{}, err
	}
	done, err := s.Together(ctx, []scenario.Group{{Kind: &kind, Options: asks}, {Options: writes}})
	if len(done) == 0 {
		return nil, nil, scenario.Asked{}, err
	}
	return done[0].Measurement, done[1].Measurement, done[0].Asked, err
}
