package objects

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"
)

// cleanUpTimeout limits the deletion of a check's test object.
const cleanUpTimeout = 10 * time.Second

var errOtherContent = errors.New("the test object differs from what was written")

// check writes, reads and deletes a small object. It uses a random name, so that it cannot collide with a real object or with
// another process's check.
func check(ctx context.Context, bucket Bucket) error { return checkAs(ctx, bucket, newCheckName()) }

func newCheckName() string { return "skerry-check-" + rand.Text() }

func checkAs(ctx context.Context, bucket Bucket, name string) (err error) {
	ctx = context.WithValue(ctx, checkingKey{}, true)
	defer func() {
		// Always delete the object, even after a failed Put (which may have created it) or a cancelled context. If an earlier step
		// failed, return that step's error instead of the deletion's, because it is more informative.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
		defer cancel()
		if removed := bucket.Delete(ctx, name); err == nil && removed != nil {
			err = fmt.Errorf("cannot delete from the object store %s: %w", bucket, removed)
		}
	}()
	want := []byte("skerry")
	if err := bucket.Put(ctx, name, want); err != nil {
		return fmt.Errorf("the object store %s cannot be written: %w", bucket, err)
	}
	got, err := bucket.Get(ctx, name, 1<<10)
	if err == nil && !bytes.Equal(got, want) {
		err = errOtherContent
	}
	if err != nil {
		return fmt.Errorf("the object store %s cannot be read: %w", bucket, err)
	}
	return nil
}
