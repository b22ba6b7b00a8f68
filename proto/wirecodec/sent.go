package wirecodec

import (
	"context"
	"runtime"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
)

// A call's memory is released when its response has been sent, not when the handler returns, because the response stays in memory
// until the client has read it.
//
//	Unary ─► handler reserves memory from ShareOf(ctx) ─► sending ─► Marshal ─► gRPC sends ─► Close

type shareKey struct{}

// ShareOf returns the memory reservation (Share) of the call that a context belongs to, or nil if there is none.
func ShareOf(ctx context.Context) *Share {
	s, _ := ctx.Value(shareKey{}).(*Share)
	return s
}

// Unary is an interceptor that gives each call a Share. It does nothing if m is nil. The server must use this package's codec. Outer
// interceptors must not inspect responses, because Unary may wrap them.
func (m *Memory) Unary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (answer any, err error) {
	if m == nil {
		return handler(ctx, request)
	}
	s := m.Share()
	defer func() {
		if answer == nil || err != nil { // also true after a panic
			s.Close()
		}
	}()
	answer, err = handler(context.WithValue(ctx, shareKey{}, s), request)
	if err != nil || answer == nil {
		return answer, err
	}
	if s.small() {
		s.Close()
		return answer, nil
	}
	return &sending{answer, s}, nil
}

// small reports whether the call has used no more than freeShare, the memory that is not counted.
func (s *Share) small() bool {
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	return s.held == 0 && s.memory.beyond != s
}

// sending carries a response and its memory reservation (Share) from the interceptor to the codec, which encodes the response.
type sending struct {
	message any
	share   *Share
}

// marshal encodes the message into a buffer that closes the Share when gRPC frees it.
func (s *sending) marshal() (mem.BufferSlice, error) {
	pool := &sentPool{share: s.share}
	// If gRPC never frees the buffer, close the Share when the buffer is garbage collected.
	runtime.AddCleanup(pool, (*Share).Close, s.share)
	data, err := marshal(s.message, pool, pool)
	if err != nil || mem.IsBelowBufferPoolingThreshold(data.Len()) { // gRPC never returns such small buffers to their pool
		s.share.Close()
	}
	s.share.keep(int64(data.Len()))
	return data, err
}

// sentPool is a buffer pool for one response, which closes the Share in Put. Put also accepts a buffer that did not come from Get.
type sentPool struct {
	share *Share
	lent  *[]byte
}

func (p *sentPool) Get(length int) *[]byte {
	p.lent = mem.DefaultBufferPool().Get(length)
	return p.lent
}

func (p *sentPool) Put(buffer *[]byte) {
	if buffer == p.lent {
		mem.DefaultBufferPool().Put(buffer)
	}
	p.share.Close()
}
