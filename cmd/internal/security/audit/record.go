package audit

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"go.uber.org/zap"
)

// Phase says at which stage of an action a record was written.
type Phase string

// Phases of an action.
const (
	// Attempt is written and synced before the action begins.
	Attempt Phase = "attempt"
	// Outcome is written after the action has ended.
	Outcome Phase = "outcome"
	// Denied is the only record of a call that the caller was not authorized to make.
	Denied Phase = "denied"
	// Unreadable is what Read returns for a line that it cannot parse, such as one cut off by a power failure or edited by hand.
	Unreadable Phase = "unreadable"
)

// Record is one line of the log.
type Record struct {
	Time  time.Time `json:"time"`
	Phase Phase     `json:"phase"`
	// RequestID is the same in the attempt and its outcome.
	RequestID string `json:"request_id,omitempty"`
	// Who is the caller's name; empty if anonymous.
	Who string `json:"who"`
	// How is the authentication method: token, certificate or anonymous.
	How  string `json:"how"`
	Peer string `json:"peer,omitempty"`
	// Actor is the person on whose behalf the caller claims to act: a CLI command's user, or a router's client. The value is only
	// as trustworthy as the caller.
	Actor string `json:"actor,omitempty"`
	// Why is the reason that the caller has given.
	Why string `json:"why,omitempty"`
	// Method is the full gRPC method name.
	Method string `json:"method"`
	// Action summarizes the request, if the method name alone does not describe it.
	Action string `json:"action,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"`
	// Request is the request in protobuf JSON, and is set in Attempt records. A long request is replaced by a string that holds only
	// the start of the JSON. For a very large request, the string holds only its size.
	Request json.RawMessage `json:"request,omitempty"`
	// Response is the response in the same form, in the Outcome of a call that succeeded.
	Response json.RawMessage `json:"response,omitempty"`
	// Code is the name of the gRPC status code, and is set in Outcome records.
	Code    string `json:"code,omitempty"`
	Message string `json:"message,omitempty"`
	// DurationSeconds is the time from the attempt to the outcome.
	DurationSeconds float64 `json:"duration_seconds,omitempty"`
	// Reason says why the call was denied. Suppressed counts the earlier denials that the rate limit left out of the log.
	Reason     string `json:"reason,omitempty"`
	Suppressed uint64 `json:"suppressed,omitempty"`
}

// loggedRequestBytesMax is the length to which requests are truncated in the process log. Some are large: the request that
// creates a cluster contains the whole range map.
const loggedRequestBytesMax = 500

// fields returns the record as fields for the process log. It omits the time, which the logger adds.
func (r Record) fields() []zap.Field {
	fields := []zap.Field{zap.String("method", r.Method), zap.String("who", r.Who), zap.String("how", r.How), zap.String("peer", r.Peer)}
	for _, text := range [][2]string{
		{"actor", r.Actor}, {"why", r.Why}, {"action", r.Action}, {"request_id", r.RequestID},
		{"code", r.Code}, {"message", r.Message}, {"reason", r.Reason},
	} {
		if text[1] != "" {
			fields = append(fields, zap.String(text[0], text[1]))
		}
	}
	name, message := "request", r.Request
	if r.Phase == Outcome {
		name, message = "response", r.Response
	}
	switch {
	case len(message) > loggedRequestBytesMax:
		fields = append(fields, zap.String(name, shorten(string(message), loggedRequestBytesMax)))
	case len(message) > 0:
		fields = append(fields, zap.Reflect(name, message))
	}
	if r.DryRun {
		fields = append(fields, zap.Bool("dry_run", true))
	}
	if r.Phase == Outcome {
		fields = append(fields, zap.Float64("duration_seconds", r.DurationSeconds))
	}
	if r.Suppressed > 0 {
		fields = append(fields, zap.Uint64("suppressed", r.Suppressed))
	}
	return fields
}

// lineBytesMax limits the length of a line that is read back. Written lines are always shorter.
const lineBytesMax = 64 << 10

// Read returns up to limit of the latest records from a log and its rotated files, oldest first. It may run while the log is
// being written. A missing current file is not an error if rotated files exist.
func Read(path string, limit int) ([]Record, error) {
	if limit <= 0 {
		return nil, fmt.Errorf("limit is %d: want 1 or more", limit)
	}
	var all []Record
	var last os.FileInfo
	missing, left := 0, limit
	for i := 0; i <= keepMax && left > 0 && missing < 2; i++ {
		records, info, err := readFile(rotated(path, i), last, left)
		if errors.Is(err, os.ErrNotExist) {
			missing++ // tolerate one missing file, because a rotation may be in progress
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read audit log: %w", err)
		}
		all = append(records, all...)
		last, left = info, left-len(records)
	}
	if last == nil {
		return nil, fmt.Errorf("read audit log: %s: %w", path, os.ErrNotExist)
	}
	return all, nil
}

// readFile returns the last records of one file. The parameter "last" describes the file that was read just before. If both are the
// same file, because a rotation renamed it between the two reads, readFile returns no records.
func readFile(path string, last os.FileInfo, limit int) ([]Record, os.FileInfo, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil || last != nil && os.SameFile(info, last) {
		return nil, info, err
	}
	records, err := lastRecords(file, limit)
	return records, info, err
}

func lastRecords(file io.Reader, limit int) ([]Record, error) {
	reader := bufio.NewReaderSize(file, lineBytesMax)
	var records []Record
	for {
		line, err := reader.ReadSlice('\n')
		if len(line) > 0 {
			records = append(records, parseLine(line))
			records = records[max(0, len(records)-limit):]
		}
		for errors.Is(err, bufio.ErrBufferFull) {
			_, err = reader.ReadSlice('\n')
		}
		if errors.Is(err, io.EOF) {
			return records, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func parseLine(line []byte) Record {
	var record Record
	if err := json.Unmarshal(line, &record); err != nil || record.Phase == "" {
		const shown = 200
		return Record{Phase: Unreadable, Message: fmt.Sprintf("%.*q", shown, line)}
	}
	return record
}
