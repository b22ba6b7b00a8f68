package clustertest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// These are messages in the nodes' logs.
const (
	LogInstalled  = "a replica has installed a snapshot"
	LogUnreadable = "a replica is unreadable"
	logDiffer     = "replicas differ"
)

// logTime is the layout of times in the logs.
const logTime = "2006-01-02T15:04:05.000Z0700"

// Logged returns the lines in the logs of all processes that contain a text.
func (c *Cluster) Logged(text string) (lines []string, err error) {
	for _, p := range c.Processes() {
		log, err := os.ReadFile(p.LogPath)
		if err != nil && p.Lives() > 0 {
			return nil, err
		}
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, text) {
				lines = append(lines, line)
			}
		}
	}
	return lines, nil
}

// Damage is a span of time in which a node ran on files that a test had damaged.
type Damage struct {
	NodeID      string
	From, Until time.Time
}

// Excuse records deliberate damage, so that CheckStores accepts unreadable replicas on that node during that time.
func (c *Cluster) Excuse(d Damage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.damages = append(c.damages, d)
}

// checkComparisons fails if a comparison of replicas has ever found different rows, or an unreadable replica that no Damage
// explains. It reads the logs, because the directory keeps only the last result.
func (c *Cluster) checkComparisons() error {
	differing, err1 := c.Logged(logDiffer)
	unreadable, err2 := c.Logged(LogUnreadable)
	errs := []error{err1, err2}
	for _, line := range append(differing, slices.DeleteFunc(unreadable, c.excused)...) {
		errs = append(errs, fmt.Errorf("no injected fault explains this comparison: %s", line))
	}
	return errors.Join(errs...)
}

// excused reports whether a line about an unreadable replica names a node that was damaged while the comparison ran.
func (c *Cluster) excused(line string) bool {
	var fields struct {
		Node    string `json:"replica_node"`
		Started string `json:"comparison_started"`
	}
	columns := strings.Split(line, "\t")
	err := json.Unmarshal([]byte(columns[len(columns)-1]), &fields)
	started, err1 := time.Parse(logTime, fields.Started)
	ended, err2 := time.Parse(logTime, columns[0])
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(err, err1, err2) == nil && slices.ContainsFunc(c.damages, func(d Damage) bool {
		return d.NodeID == fields.Node && started.Before(d.Until) && ended.After(d.From)
	})
}
