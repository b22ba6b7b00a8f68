// Package audit logs what operators do. It writes and syncs one JSON line before an action, and another after it. If the first
// line cannot be written, the action is rejected, so no change goes unrecorded. If the second line cannot be written, the action
// has already run; the failure is counted, and reported in the server's log.
//
//	call ─► access ─► attempt line, fsync ─► action ─► outcome line
//	           │              │
//	      denied line     UNAVAILABLE
//
// Read-only calls are not audited.
package audit

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/internal/collectors"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// These are the defaults of Options.MaxBytes and Options.Keep, and the upper limit of Options.Keep.
const (
	DefaultMaxBytes = 100 << 20
	DefaultKeep     = 5
	keepMax         = 100
)

// writeTimeout is how long a line may take to be written and synced, including the wait for other lines.
const writeTimeout = 5 * time.Second

var errHangs = fmt.Errorf("the file has not taken a write for %s", writeTimeout)

// Options configure the audit log.
type Options struct {
	// Path is the log file. Its directory must exist, and only one process may write the file. If Path is empty, records go to
	// the process's logger, where they can be lost.
	Path string
	// MaxBytes is the size at which the file is rotated. 0 means DefaultMaxBytes.
	MaxBytes int64
	// Keep is the number of rotated files to keep, from PATH.1 (the newest) to PATH.N. It is at most 100; 0 means DefaultKeep.
	Keep int
	// Audited reports whether calls of a method are logged. If it is nil, the log covers the methods that need the operate role,
	// and the node API methods through which routers change the cluster or delete data.
	Audited func(fullMethod string) bool
	// History, if not nil, gets an event for each action of an operator, before the response is sent.
	History func(*nodev1.Event)
}

func (o Options) withDefaults() Options {
	o.MaxBytes = cmp.Or(o.MaxBytes, DefaultMaxBytes)
	o.Keep = cmp.Or(o.Keep, DefaultKeep)
	if o.Audited == nil {
		o.Audited = func(method string) bool {
			switch method {
			case nodev1.NodeService_Found_FullMethodName, nodev1.NodeService_Operate_FullMethodName, nodev1.NodeService_Retire_FullMethodName,
				nodev1.NodeService_DeleteTenant_FullMethodName, nodev1.NodeService_DeleteService_FullMethodName, nodev1.NodeService_ApproveRetention_FullMethodName,
				nodev1.NodeService_RemoveBlocks_FullMethodName, nodev1.NodeService_ForgetBlocks_FullMethodName, nodev1.NodeService_PurgeDLQ_FullMethodName,
				nodev1.NodeService_ControlCompaction_FullMethodName, nodev1.NodeService_UndoRetention_FullMethodName,
				nodev1.NodeService_PurgeRetained_FullMethodName, nodev1.NodeService_RetryDLQ_FullMethodName,
				nodev1.NodeService_FinishDeletion_FullMethodName, nodev1.NodeService_WriteDeletionRecords_FullMethodName,
				nodev1.NodeService_AdoptBaselines_FullMethodName:
				return true
			case adminv1.AdminService_ReadTable_FullMethodName:
				return false // a backup makes one such call per megabyte, and the Pin call that starts the backup is already audited
			}
			role, ok := access.MethodRole(method)
			return ok && role == access.Operate
		}
	}
	return o
}

// Validate returns an error that lists all invalid options.
func (o Options) Validate() error {
	o = o.withDefaults()
	var faults []error
	if o.MaxBytes < lineBytesMax {
		faults = append(faults, fmt.Errorf("audit log: the maximum file size is %d bytes: want at least %d", o.MaxBytes, lineBytesMax))
	}
	if o.Keep < 1 || o.Keep > keepMax {
		faults = append(faults, fmt.Errorf("audit log: the number of files to keep is %d: want 1 to %d", o.Keep, keepMax))
	}
	return errors.Join(faults...)
}

// Log is an open audit log. All methods may be called concurrently.
type Log struct {
	options    Options
	log        *zap.Logger
	registerer prometheus.Registerer
	metrics    *collectors.Set
	records    *prometheus.CounterVec
	failures   *prometheus.CounterVec
	denials    denials
	// denied queues the records of denied calls, so that Denied never blocks.
	denied  chan Record
	drained chan struct{}

	// turn is a lock that holds a value while the following fields are in use.
	turn   chan struct{}
	closed bool
	// file is nil if there is no path, and after a rotation that failed halfway.
	file *os.File
	// size is the file's length in bytes.
	size int64
	// torn is set if the file may end in a partial line.
	torn bool
}

// Open opens the log, creating it if needed. The logger and the registerer may be
// nil.
func Open(options Options, log *zap.Logger, registerer prometheus.Registerer) (*Log, error) {
	if err := options.Validate(); err != nil {
		return nil, err
	}
	log = cmp.Or(log, zap.NewNop())
	set := new(collectors.Set)
	l := &Log{
		options: options.withDefaults(), log: log, registerer: registerer, metrics: set, turn: make(chan struct{}, 1),
		records: set.CounterVec("skerry_audit_records_total", "Lines of the audit log, by phase of the action.", "phase"),
		failures: set.CounterVec("skerry_audit_failures_total",
			"Lines of the audit log that could not be written, by phase of the action. A failure in the attempt phase means that the action was refused.",
			"phase"),
	}
	for _, phase := range []Phase{Attempt, Outcome, Denied} {
		l.records.WithLabelValues(string(phase))
		l.failures.WithLabelValues(string(phase))
	}
	if l.options.Path != "" {
		if err := l.openFile(); err != nil {
			return nil, fmt.Errorf("open audit log: %w: check that the log's directory exists and is writable by this user", err)
		}
	}
	if err := set.Register(registerer); err != nil {
		return nil, errors.Join(err, l.closeFile())
	}
	l.denied, l.drained = make(chan Record, deniedMax), make(chan struct{})
	go func() {
		defer close(l.drained)
		for record := range l.denied {
			_ = l.write(record) // logged and counted
		}
	}()
	return l, nil
}

// Close closes the log. Audited calls are rejected from then on.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	l.denials.close(l.denied)
	select {
	case <-l.drained:
	case <-time.After(writeTimeout):
		return errHangs
	}
	return l.inTime(func() error {
		if l.closed {
			return nil
		}
		l.closed = true
		l.metrics.Unregister(l.registerer)
		return l.closeFile()
	})
}

// write appends a record and syncs the file. Records of denied calls are not synced, because unauthorized callers could cause
// many of them.
func (l *Log) write(record Record) error {
	err := l.inTime(func() error { return l.append(record) })
	if err != nil {
		l.failures.WithLabelValues(string(record.Phase)).Inc()
		l.log.Error("audit log not written", zap.Error(err), zap.String("phase", string(record.Phase)), zap.String("request_id", record.RequestID),
			zap.String("who", record.Who), zap.String("method", record.Method), zap.String("code", record.Code))
		return err
	}
	l.records.WithLabelValues(string(record.Phase)).Inc()
	return nil
}

// inTime runs a function that uses the file, and gives up if the file hangs. The function may still succeed later. At most one
// runs at a time, so a file that hangs holds only one goroutine.
func (l *Log) inTime(use func() error) error {
	timeout, done := time.After(writeTimeout), make(chan error, 1)
	select {
	case l.turn <- struct{}{}:
	case <-timeout:
		return errHangs
	}
	go func() {
		done <- use()
		<-l.turn
	}()
	select {
	case err := <-done:
		return err
	case <-timeout:
		return errHangs
	}
}

func (l *Log) append(record Record) error {
	if l.closed {
		return errors.New("the audit log is closed: the server is shutting down")
	}
	if l.options.Path == "" {
		l.log.Info(string(record.Phase), record.fields()...)
		return nil
	}
	line, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return l.appendLine(append(line, '\n'), record.Phase != Denied)
}
