package main

import (
	"github.com/skerrydb/skerry/cmd/internal/commands/blocks"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
)

// shift moves a block in time.
var shift = blocks.Shift

// These types are the JSON formats that commands print and store.
type (
	importView  = blocks.ImportView
	scanReport  = recovery.ScanReport
	resumeNotes = recovery.ResumeNotes
)
