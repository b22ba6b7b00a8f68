package doctor

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/mirrorstate"
	"github.com/skerrydb/skerry/internal/shell"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Migration is the state of a migration between Pyroscope's metastore and Skerry.
type Migration struct {
	ToSkerry bool   `json:"to_skerry"`
	Phase    string `json:"phase"`
	// Running is set while the mirror's process runs.
	Running    bool    `json:"mirror_running"`
	LagSeconds float64 `json:"lag_seconds"`
	// Added and Forgotten count the blocks that the mirror's process has added to the target, and removed from it.
	Added     uint64 `json:"added"`
	Forgotten uint64 `json:"forgotten"`
	// State explains the phase. Next is what to do, and Safe is set if that takes the migration a step further.
	State string `json:"state"`
	Next  string `json:"next"`
	Safe  bool   `json:"next_step_safe"`
}

const migrationSubject = "migration"

// mirrorBehind is the lag from which no client should move. The lag is normally a few seconds.
const mirrorBehind = 30 * time.Second

// Migration returns nil unless a node knows the progress of a mirror.
func (s Survey) Migration() *Migration {
	var reports []*nodev1.NodeReport
	for _, n := range s.State.GetNodes() {
		if n.GetAlive() {
			reports = append(reports, n.GetReport())
		}
	}
	return migrationOf(reports)
}

func (d *diagnosis) migration() *Migration {
	var reports []*nodev1.NodeReport
	for _, n := range d.live() {
		reports = append(reports, n.Report)
	}
	return migrationOf(reports)
}

// migrationOf uses the report of the node that has read the mirror's state last, because an earlier read may show a
// phase that no longer holds.
func migrationOf(reports []*nodev1.NodeReport) *Migration {
	var latest *nodev1.BucketReport
	for _, report := range reports {
		own := report.GetBucket().GetMirrorReport()
		if own.GetPhase() != "" && (latest == nil || own.GetAge() < latest.GetMirrorReport().GetAge()) {
			latest = report.GetBucket()
		}
	}
	if latest == nil {
		return nil
	}
	r := latest.GetMirrorReport()
	lag := time.Duration(r.GetLag())
	m := &Migration{
		ToSkerry: r.GetToSkerry(), Phase: r.GetPhase(), Running: r.GetRunning(), LagSeconds: lag.Round(time.Second).Seconds(),
		Added: r.GetAdded(), Forgotten: r.GetForgotten(),
	}
	if m.Phase == string(mirrorstate.Verified) && latest.GetMirrorIncomplete() { // The last checks have failed.
		m.Phase = string(mirrorstate.NeedsOperator)
	}
	again, finish := withFlags("skerry mirror", r.GetFlags()), withFlags("skerry mirror finish", r.GetFlags())
	if r.GetFinishing() {
		again = finish
	}
	m.explain(finish)
	switch phase := mirrorstate.Phase(m.Phase); {
	case phase == mirrorstate.Finished:
	case phase == mirrorstate.Verified && !m.Running: // The command does not write its state during its last checks.
		m.Safe = false
		m.Next = "start no compaction-worker yet; unless the command is still making its last checks, start it again: " + finish
	case phase == mirrorstate.NeedsOperator && !m.Running:
		m.Next += "; afterwards start it again: " + again
	case !m.Running:
		m.Safe = false
		m.State = "nothing is being copied"
		m.Next = "move no client, and stop no metastore; start the mirror again: " + again
	case lag >= mirrorBehind && phase != mirrorstate.Verified: // In that phase the source is being stopped.
		m.Safe = false
		m.Next = "move no client while the mirror is behind; read its output, and check that it reaches both metastores"
	}
	return m
}

func withFlags(command string, words []string) string {
	for _, word := range words {
		command += " " + shell.Quote(word)
	}
	return command
}

// explain fills in what the phase means for a mirror that runs.
func (m *Migration) explain(finish string) {
	source, target := "Skerry", "Pyroscope's metastore"
	if m.ToSkerry {
		source, target = target, source
	}
	switch mirrorstate.Phase(m.Phase) {
	case mirrorstate.Copying:
		m.State = target + " may still lack blocks"
		m.Next = "move no client yet, and keep the mirror running"
	case mirrorstate.Following:
		m.State = "the copy is complete, but compaction-workers may still be running"
		m.Next = "stop the compaction-workers, and move no client until the phase is in-sync"
		m.Safe = true
	case mirrorstate.InSync:
		m.State = "nothing has been compacted lately, and " + source + " still gets segments"
		m.Next = "if the workers are stopped, point the query-frontends at " + target +
			", and then the distributors and segment-writers"
		m.Safe = true
	case mirrorstate.SourceIdle:
		m.State = source + " gets no more segments"
		m.Next = "once the workers are stopped, and all other components use " + target + ", complete the migration: " + finish
		m.Safe = true
	case mirrorstate.Verifying:
		m.State = "the last comparison waits until no writer or worker uses " + source
		m.Next = "keep " + source + " running, and start no compaction-worker"
	case mirrorstate.Verified:
		m.State = "Skerry has all blocks"
		m.Next = "stop Pyroscope's metastore so that it cannot return; start the workers once this finding has gone"
		m.Safe = true
	case mirrorstate.Finished:
		m.State = target + " has all blocks, and owns the bucket"
		m.Next = "connect the compaction-workers to " + target + ", and stop Skerry"
		m.Safe = true
	default:
		m.State = target + " may lack blocks"
		m.Next = "move no client; follow the mirror's last messages"
	}
}

// Summary names the direction and the phase, and says whether the mirror runs.
func (m *Migration) Summary() string {
	target := "back to Pyroscope's metastore"
	if m.ToSkerry {
		target = "to Skerry"
	}
	mirror := "the mirror has stopped"
	if m.Running {
		mirror = "the mirror runs, with a lag of " + span(time.Duration(m.LagSeconds)*time.Second)
	}
	return fmt.Sprintf("%s, in the phase %s; %s", target, m.Phase, mirror)
}

// Outlook explains the phase, and says whether the next step is safe.
func (m *Migration) Outlook() string {
	if m.Safe {
		return m.State + "; the next step is safe"
	}
	return m.State + "; the next step is not safe yet"
}

func (m *Migration) finding() *nodev1.Finding {
	return &nodev1.Finding{
		Severity: warning, Code: findingcode.BucketMirrored, Subject: migrationSubject, Cause: m.Summary(), Command: m.Next,
		Consequence: m.Outlook() + "; this cluster runs no compaction or retention, and leaves the bucket alone",
	}
}
