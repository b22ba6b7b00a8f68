package blocks

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockfile"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// shiftAsked returns the time shift that -end requests for the blocks in the files.
func shiftAsked(end string, files []string) (time.Duration, error) {
	if end == "" {
		return 0, nil
	}
	moment, err := timearg.Parse(end, time.Now())
	if err != nil {
		return 0, flags.Usagef("-end: %w", err)
	}
	if slices.Contains(files, "-") {
		return 0, flags.Usagef("with -end each file is read twice: give files, not the standard input")
	}
	return ShiftTo(moment, files)
}

// ShiftTo returns the time shift that makes the newest block in the files end at the given time.
func ShiftTo(end time.Time, files []string) (time.Duration, error) {
	newest := int64(0)
	for _, file := range files {
		input, err := os.Open(file)
		if err != nil {
			return 0, err
		}
		for block, err := range blockfile.Blocks(input) {
			if err != nil {
				_ = input.Close()
				return 0, fmt.Errorf("read %s: %w", file, err)
			}
			id, _ := metastorev1.ParseID(block.GetId()) // Blocks has validated the id.
			newest = max(newest, block.GetMaxTime(), int64(id.Time()))
		}
		if err := input.Close(); err != nil {
			return 0, err
		}
	}
	return time.Duration(end.UnixMilli()-newest) * time.Millisecond, nil
}

// Shift moves a block in time. It also changes the block's id, because the id encodes the creation time.
func Shift(block *metastorev1.BlockMeta, by time.Duration) error {
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return err
	}
	if err := id.SetTime(ulid.Timestamp(id.Timestamp().Add(by))); err != nil {
		return fmt.Errorf("the time of block %s cannot be shifted by %s: %w", block.GetId(), by, err)
	}
	block.Id = id.String()
	block.MinTime += by.Milliseconds()
	block.MaxTime += by.Milliseconds()
	for _, dataset := range block.GetDatasets() {
		dataset.MinTime += by.Milliseconds()
		dataset.MaxTime += by.Milliseconds()
	}
	return nil
}
