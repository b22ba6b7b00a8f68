package clustertest

import (
	"bufio"
	"errors"
	"os"
	"slices"
	"strings"
)

// crashPrefixes are the prefixes of log lines that indicate a crash.
var crashPrefixes = []string{"panic: ", "fatal error: ", "WARNING: DATA RACE", "unexpected fault address", "SIGSEGV", "[signal SIG"}

// crashLines limits the lines that are quoted for one crash.
const crashLines = 30

// crashesOf returns the first lines of each panic, fatal error or data race in the log of a process.
func crashesOf(p *Process) ([]string, error) {
	file, err := os.Open(p.LogPath)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var found []string
	quoted := crashLines
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		line := lines.Text()
		switch {
		case quoted < crashLines:
			quoted++
			found[len(found)-1] += "\n" + line
		case isCrash(line):
			quoted = 1
			found = append(found, p.Name+": "+line)
		}
	}
	return found, lines.Err()
}

func isCrash(line string) bool {
	return slices.ContainsFunc(crashPrefixes, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}
