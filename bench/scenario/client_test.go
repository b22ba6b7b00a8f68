package scenario

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

type fixedConn struct {
	grpc.ClientConnInterface
	code  codes.Code
	calls int
}

func (c *fixedConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	c.calls++
	return status.Error(c.code, "")
}

func TestCallsRetryLikePyroscope(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down, up := &fixedConn{code: codes.Unavailable}, &fixedConn{}
		s := &Session{conns: []grpc.ClientConnInterface{down, up}}
		s.likePyroscope()
		for _, up.code = range []codes.Code{codes.OK, codes.InvalidArgument, codes.Unavailable} {
			began := time.Now()
			_, err := s.index(0).AddBlock(t.Context(), &metastorev1.AddBlockRequest{})
			retries := up.code == codes.Unavailable
			if status.Code(err) != up.code || (down.calls > 1) != retries || (time.Since(began) == 2*time.Second) != retries {
				t.Errorf("%s: got %v after %s; the first node had %d calls", up.code, err, time.Since(began), down.calls)
			}
		}
	})
}
