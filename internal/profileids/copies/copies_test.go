package copies

import (
	"context"
	"errors"
	"testing"
)

func TestJudge(t *testing.T) {
	for likeness, want := range map[Likeness][3]Answer{ // without evidence, if workers drop, for a source
		Different:   {No, No, No},
		SameTime:    {No, No, Yes},
		SameTotal:   {Unknown, Unknown, Yes},
		SameContent: {Unknown, Yes, Yes},
		Same:        {Yes, Yes, Yes},
	} {
		for i, evidence := range []Evidence{{}, {WorkersDrop: true}, {Source: true}} {
			if got := Judge(likeness, evidence); got != want[i] {
				t.Errorf("likeness %d with %+v gives %d, want %d", likeness, evidence, got, want[i])
			}
		}
	}
}

func TestContentsWaitForMemory(t *testing.T) {
	bucket := &countingBucket{objects: map[string][]byte{}}
	block := bucket.sent(0, "a1")
	read := func(ctx context.Context, withContents bool) error {
		_, err := Read(ctx, bucket, locationOf(block).Name(), block.Datasets[0], withContents, nil)
		return err
	}
	if err := read(t.Context(), true); err != nil || !contentBytes.TryAcquire(contentBytesMax) {
		t.Fatal("a read has failed, or has kept its memory:", err)
	}
	defer contentBytes.Release(contentBytesMax)
	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	if rows, contents := read(impatient, false), read(impatient, true); rows != nil || !errors.Is(contents, context.Canceled) {
		t.Errorf("without memory, a read gives %v, and one with contents %v", rows, contents)
	}
}
