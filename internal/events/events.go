// Package events keeps a node's part of the cluster's history. See DESIGN.md.
package events

import (
	"fmt"
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Kind is a kind of event. Each kind has its own files, so that many events of one kind push out none of another.
type Kind string

// These are the kinds. Warning is for the warnings and errors in the process's log that have no other kind.
const (
	Process  Kind = "process"
	Election Kind = "election"
	Layout   Kind = "layout"
	Finding  Kind = "finding"
	Operator Kind = "operator"
	Data     Kind = "data"
	Warning  Kind = "warning"
)

// Kinds lists all kinds.
var Kinds = []Kind{Process, Election, Layout, Finding, Operator, Data, Warning}

const kindField = "event"

// Redact removes the fields that say who made a call, and what it contained.
func Redact(events []*nodev1.Event) {
	for i, e := range events {
		events[i] = e.Redacted()
	}
}

// Tee returns a logger that also adds its events to the history, whatever the level of the given logger.
func (h *History) Tee(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(c zapcore.Core) zapcore.Core {
		return zapcore.NewTee(c, core{LevelEnabler: zap.InfoLevel, history: h})
	}))
}

type core struct {
	zapcore.LevelEnabler
	history *History
	fields  []zap.Field
}

func (c core) With(fields []zap.Field) zapcore.Core {
	c.fields = slices.Concat(c.fields, fields)
	return c
}

func (c core) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if !c.Enabled(entry.Level) {
		return checked
	}
	return checked.AddCore(entry, c)
}

func (c core) Write(entry zapcore.Entry, fields []zap.Field) error {
	t, isEvent := tag{kind: Warning, name: General}, entry.Level >= zap.WarnLevel
	for _, field := range fields {
		if given, isTag := field.Interface.(tag); isTag {
			t, isEvent = given, true
		}
	}
	if !isEvent {
		return nil
	}
	e := t.kind.New(t.name, entry.Message, t.values)
	values := zapcore.NewMapObjectEncoder()
	for _, field := range slices.Concat(c.fields, fields) {
		field.AddTo(values)
	}
	delete(values.Fields, kindField)
	for name, value := range values.Fields {
		e.Fields[name] = fmt.Sprint(value)
	}
	c.history.Add(e)
	return nil
}

func (core) Sync() error { return nil }
