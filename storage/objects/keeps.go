package objects

import (
	"context"
	"fmt"
	"time"
)

// keepsTimeout limits all requests of Keeps together.
const keepsTimeout = 3 * time.Second

// Keeping is a setting by which a bucket keeps deleted objects.
type Keeping struct {
	// By names the setting, and Remedy says how to have the objects removed.
	By     string `json:"by"`
	Remedy string `json:"remedy"`
	// Unknown, if not empty, is the reason why the setting could not be read.
	Unknown string `json:"unknown,omitempty"`
}

func (k Keeping) String() string {
	if k.Unknown != "" {
		return fmt.Sprintf("it is unknown whether the bucket keeps deleted objects by %s: %.300s", k.By, k.Unknown)
	}
	return fmt.Sprintf("the bucket keeps deleted objects by %s: %s", k.By, k.Remedy)
}

// If returns the setting if it is on, or if reading it has failed.
func (k Keeping) If(on bool, err error) []Keeping {
	if err != nil {
		k.Unknown = err.Error()
	} else if !on {
		return nil
	}
	return []Keeping{k}
}

// Keeper is a Service that can read the settings of its bucket.
type Keeper interface {
	Keeps(context.Context) []Keeping
}

// Keeps returns the settings by which a bucket keeps deleted objects, or may do so. A folder has none.
func Keeps(ctx context.Context, bucket Bucket) []Keeping {
	ctx, cancel := context.WithTimeout(ctx, keepsTimeout)
	defer cancel()
	for prefix := ""; ; {
		switch b := bucket.(type) {
		case *Watched:
			bucket = b.Bucket
		case *metered:
			bucket = b.inner
		case *retrying:
			bucket = b.inner
		case *prefixed:
			bucket = b.inner
			prefix = b.prefix + prefix
		case *S3:
			return b.keeps(ctx, prefix)
		case *remote:
			if keeper, ok := b.service.(Keeper); ok {
				return keeper.Keeps(ctx)
			}
			return nil
		default:
			return nil
		}
	}
}
