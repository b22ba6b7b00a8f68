package main

import (
	"errors"
	"flag"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

var prebuilt = flag.String("skerry", "", "absolute path of Skerry's binary; by default the test builds one")

func skerryBinary(t *testing.T) string {
	if *prebuilt != "" {
		return *prebuilt
	}
	binary := filepath.Join(t.TempDir(), "skerry")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", binary, "github.com/skerrydb/skerry/cmd/skerry")
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build Skerry: %v: %s", err, output)
	}
	return binary
}

func TestStepsWithSkerryAlone(t *testing.T) {
	slowtest.Skip(t)
	binary := skerryBinary(t)
	dir := t.TempDir()
	t.Chdir(dir)
	step := func(name string) error {
		args := []string{"-skerry", binary, "-dir", dir, "-results", dir, "-host", addresstest.OwnIP()}
		tiny := strings.Fields("-blocks 25000 -days 0.2 -queries 5 -rounds 2 -restarts 2 -skerry-rate 10 -rates 1 -duration 5s " + name)
		return run(t.Context(), append(args, tiny...), t.Output(), t.Output())
	}
	fails := func(name, want string) {
		t.Helper()
		if err := step(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("step %s: got %v, want an error with %q", name, err, want)
		}
	}
	records := func(name string, patterns ...string) {
		t.Helper()
		if err := step(name); err != nil {
			t.Fatal(err)
		}
		content, err := os.ReadFile(strings.Replace(name, "compare", "compare-25000", 1) + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		for _, pattern := range append(patterns, `command: .* -days 0.2 `, `machine: .* CPUs`, `version: skerry \d`) {
			if !regexp.MustCompile(pattern).Match(content) {
				t.Errorf("the transcript of %s does not match %s", name, pattern)
			}
		}
		if path := regexp.MustCompile(`[ =]/\w\S*`).Find(content); path != nil {
			t.Errorf("the transcript of %s has the local path %s", name, path)
		}
	}

	fails("throughput", "run the step compare first")
	const number = ` +[0.]*[1-9]\S*`
	figures := []string{
		`\nCPU time of the load, s` + number, `\ndisk, MiB` + number, `\nmemory without mapped files, MiB` + number + ` \(`,
		`\nCPU time of service-7d, ms` + number, `\npage-load per second` + number, `\nrestart after kill -9, s` + number + ` \(`,
	}
	records("compare", append(figures, `has loaded [1-9]\d* blocks`)...)
	records("compare", append(figures, `was loaded by an earlier run`)...)
	// Whether the rate is sustained depends on the machine.
	records("throughput", `=> skerry: sustained .* 10 segments per second`)

	listener, err := net.Listen("tcp", net.JoinHostPort(addresstest.OwnIP(), strconv.Itoa(skerryPort)))
	if err != nil {
		t.Fatalf("the server outlives its step: %v", err)
	}
	if err := errors.Join(os.Remove("compare-25000.txt"), os.Remove("25000/skerry.cpu")); err != nil {
		t.Fatal(err)
	}
	fails("compare", "choose another -host")
	if err := listener.Close(); err != nil {
		t.Fatal(err)
	}
	fails("compare", "was interrupted")
	if _, err := os.Stat("compare-25000.txt"); err == nil {
		t.Error("a step that failed has saved a transcript")
	}
}

func TestRatiosPairTheRounds(t *testing.T) {
	var figures table
	for round, sample := range []float64{10, 40, 20} {
		figures.add("time", "first", sample)
		figures.add("time", "second", []float64{5, 8, 12}[round])
	}
	var out strings.Builder
	if err := figures.write(&out); err != nil || !strings.Contains(out.String(), "20 (10-40)  8 (5-12)  0.5 (0.2-0.6)") {
		t.Errorf("the table is %s: %v", &out, err)
	}
}

func TestSearch(t *testing.T) {
	for _, c := range []struct {
		capacity, sustained, missed float64
		tried                       []float64
	}{
		{110, 100, 120, []float64{100, 120}},
		{130, 120, 144, []float64{100, 120, 144}},
		{90, 83, 100, []float64{100, 83}},
		{1000, 144, 0, []float64{100, 120, 144}},
		{10, 0, 69, []float64{100, 83, 69}},
	} {
		var tried []float64
		sustained, missed, err := search(100, 3, func(rate float64) (bool, error) {
			tried = append(tried, rate)
			return rate <= c.capacity, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if sustained != c.sustained || missed != c.missed || !slices.Equal(tried, c.tried) {
			t.Errorf("sustained %g and missed %g after trying %g, want %+v", sustained, missed, tried, c)
		}
	}
}

func TestBadFlags(t *testing.T) {
	for args, want := range map[string]string{
		"-skerry s -dir d billion":           "want one step",
		"-skerry s -dir d compare -rounds 1": "want one step",
		"-skerry s compare":                  "are required",
		"-skerry s -dir d -rounds 0 compare": "at least 1",
		"-skerry s -dir d -host= compare":    "want a loopback",
	} {
		s := &session{progress: io.Discard}
		if err := s.parse(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", args, err, want)
		}
	}
}
