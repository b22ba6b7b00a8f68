package receive

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/reasons"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// gRPC reads and decompresses a whole request before any interceptor or codec sees it, with one size limit for all RPCs. So this file
// reads requests directly from gRPC's stream, and reserves the memory for each step before performing it:
//
//	prefix ──► within the limits? ──► read ──► unpack ──► estimate ──► decode ──► handler
//	                                  length   as it      what decoding allocates
//	                                           grows

// wire is the stream that gRPC stores in a call's context, reduced to the methods that this package uses. The stream's type is internal
// to gRPC, so these methods may disappear in a later gRPC release. gRPC would then receive requests itself, they would not count towards
// the memory budget, and this package's tests would fail.
type wire interface {
	// ReadMessageHeader fills a buffer of any length, as io.ReadFull does.
	ReadMessageHeader([]byte) error
	RecvCompress() string
	HeaderWireLength() int
	// WriteStatus ends the call and unblocks a pending read.
	WriteStatus(*status.Status) error
}

const (
	// Requests are read in pieces of pieceBytes. Each piece must arrive within Port.Timeout.
	pieceBytes = 256 << 10
	// Requests up to pooledBytes are read into a pooled buffer. A larger request would take the pool's next buffer size, which is 1 MiB.
	pooledBytes = 32 << 10
	// unpackerBytes is the memory that is reserved for the state of a decompressor and for its output buffer.
	unpackerBytes = 192 << 10
)

// call is a call in progress. Calls are reused, so that receiving a request allocates nothing but the request.
type call struct {
	*method
	ctx  context.Context
	from wire
	// held is how many bytes the call has reserved, and used is the counter of the budget that includes them.
	held int64
	used *atomic.Int64
	// request is the message that the request is decoded into. refused points to the same message if receiving it failed, and is nil otherwise.
	request, refused any
	// prefix precedes each message: whether it is compressed, and its length.
	prefix [5]byte
	// block is the original encoding of an AddBlockRequest's block, or nil if the block must be re-encoded.
	block []byte

	receiveFunc func(any) error
	timer       *time.Timer
	// timedOut is set if the timer has fired. The timer's callback may still be running, so this struct must not be reused.
	timedOut bool
}

var spareCalls sync.Pool

// start returns the state for a new call. The caller must call end on it.
func (m *method) start(ctx context.Context, from wire) *call {
	c, ok := spareCalls.Get().(*call)
	if !ok {
		c = &call{}
		c.receiveFunc = c.receiveOrNote
	}
	c.method, c.ctx, c.from, c.used = m, ctx, from, m.account(ctx)
	return c
}

func (c *call) end() {
	c.used.Add(-c.held)
	if !c.timedOut {
		*c = call{receiveFunc: c.receiveFunc, timer: c.timer}
		spareCalls.Put(c)
	}
}

// receiveOrNote is like receive, and sets the field refused if it fails.
func (c *call) receiveOrNote(message any) error {
	err := c.receive(message)
	if err != nil {
		c.refused = message
	}
	return err
}

// receive reads the call's only request into a message.
func (c *call) receive(message any) error {
	c.request = message
	if err := c.hold(0); err != nil {
		return err
	}
	if err := c.read(c.prefix[:]); err != nil {
		return incomplete(err)
	}
	format, length := c.prefix[0], int64(binary.BigEndian.Uint32(c.prefix[1:]))
	if err := c.checkSize(length, ""); err != nil {
		return err
	}
	if err := c.hold(length); err != nil {
		return err
	}
	var data []byte
	if length <= pooledBytes && (format != 0 || !keepsData(message)) {
		buffer := mem.DefaultBufferPool().Get(int(length))
		defer mem.DefaultBufferPool().Put(buffer)
		data = *buffer
	} else {
		data = make([]byte, length)
	}
	if err := c.readRest(data); err != nil {
		return err
	}
	if format == 0 {
		return c.decode(data, message)
	}
	unpacked, err := c.unpack(format, data)
	if err != nil {
		return err
	}
	return c.decode(unpacked, message)
}

// readRest reads the body of a message, and checks that the stream ends after it. Any further data would stay in gRPC's buffers
// without counting towards the memory budget.
func (c *call) readRest(data []byte) error {
	for piece := range slices.Chunk(data, pieceBytes) {
		if err := c.read(piece); err != nil {
			return incomplete(err)
		}
	}
	err := c.read(c.prefix[:1])
	if err == nil {
		return status.Error(codes.Internal, "the call has more than one request")
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// read fills a buffer, and fails if Port.Timeout expires first. Without the timeout, a client that stops sending would keep its reserved memory.
func (c *call) read(into []byte) error {
	if c.timer == nil {
		c.timer = time.AfterFunc(c.port.Timeout, c.timeOut)
	} else {
		c.timer.Reset(c.port.Timeout)
	}
	err := c.from.ReadMessageHeader(into)
	if !c.timer.Stop() {
		c.timedOut = true
		return reasons.Mark(reasons.Timeout, c.refuse(reasonTimeout, c.timeoutStatus()))
	}
	return err
}

func (c *call) timeOut() {
	_ = c.from.WriteStatus(c.timeoutStatus()) // fails only if the client has gone
}

func (c *call) timeoutStatus() *status.Status {
	return status.Newf(codes.Unavailable, "the next part of the request did not arrive within %s", c.port.Timeout)
}

// incomplete converts a premature end of the stream into the status code that gRPC itself would return.
func incomplete(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return status.Error(codes.Internal, "the call ended before its request was complete")
	}
	return err
}

// unpack decompresses a request. It stops as soon as the output exceeds a size limit or the memory budget.
func (c *call) unpack(format byte, packed []byte) ([]byte, error) {
	name := c.from.RecvCompress()
	compressor := encoding.GetCompressor(name)
	if format != 1 || compressor == nil {
		return nil, c.undecodable(fmt.Errorf("unsupported compression (gRPC compressed flag %d, encoding %q)", format, name))
	}
	u := &unpacking{call: c, packed: int64(len(packed))}
	// A gzip stream ends with its uncompressed size. A client may understate it, so the output is still counted as it is produced.
	if name == "gzip" && len(packed) > 4 {
		u.stated = int64(binary.LittleEndian.Uint32(packed[len(packed)-4:]))
	}
	if err := u.admit(); err != nil {
		return nil, err
	}
	var err error
	if u.from, err = compressor.Decompress(bytes.NewReader(packed)); err != nil {
		return nil, c.undecodable(err)
	}
	if closer, ok := u.from.(io.Closer); ok {
		defer closer.Close()
	}
	pieces, err := mem.ReadAll(u, mem.DefaultBufferPool())
	defer pieces.Free()
	if u.refusal != nil {
		return nil, u.refusal
	}
	if err != nil {
		return nil, c.undecodable(err)
	}
	return pieces.Materialize(), nil
}

// unpacking wraps a decompressor and checks its output against the size limits and the budget.
type unpacking struct {
	call                 *call
	from                 io.Reader
	packed, stated, size int64
	refusal              error
}

func (u *unpacking) Read(into []byte) (int, error) {
	n, err := u.from.Read(into)
	u.size += int64(n)
	u.refusal = u.admit()
	if u.refusal != nil {
		return n, u.refusal
	}
	return n, err
}

// admit checks the size decompressed so far, and reserves twice that much memory, because the decompressed pieces are copied into
// one buffer at the end.
func (u *unpacking) admit() error {
	size := max(u.size, u.stated)
	if err := u.call.checkSize(size, " or more when decompressed"); err != nil {
		return err
	}
	return u.call.hold(u.packed + unpackerBytes + 2*size)
}

// checkSize refuses a request that is too large. Above the RPC's own limit the code is INVALID_ARGUMENT, so that clients do not retry.
// Above the port's limit it is RESOURCE_EXHAUSTED, as gRPC would return.
func (c *call) checkSize(size int64, note string) error {
	const text = "the request has %d bytes%s, at most %d are allowed"
	if size > int64(c.port.MaxBytes) {
		return reasons.Mark(reasons.TooLarge, c.refuse(reasonSize, status.Newf(codes.ResourceExhausted, text, size, note, c.port.MaxBytes)))
	}
	if size > int64(c.maxBytes) {
		return reasons.Mark(reasons.TooLarge, c.refuse(reasonSize, status.Newf(codes.InvalidArgument, text, size, note, c.maxBytes)))
	}
	return nil
}

// hold sets the call's reservation to the given request size plus the overhead of the call.
func (c *call) hold(request int64) error {
	// gRPC reports only the length of the first header frame. All headers together may be up to four times as large.
	total := callBytes + 4*int64(c.from.HeaderWireLength()) + request
	mark := c.mark(total)
	if total <= c.held {
		c.used.Add(total - c.held)
	} else if !c.take(total-c.held, mark) {
		return c.refuseMemory(total, mark)
	}
	c.held = total
	return nil
}

func (c *call) refuseMemory(needed, mark int64) error {
	code, text := codes.Unavailable, "other requests have used up the memory limit (-limits.max-requests-bytes): try again later"
	if needed > mark {
		code = codes.InvalidArgument
		text = fmt.Sprintf("the request needs at least %d bytes of memory, but the limit for one request is %d: "+
			"send a smaller request, or raise -limits.max-requests-bytes",
			needed, mark)
	}
	// Use RESOURCE_EXHAUSTED for calls to the node API. Routers and nodes treat only this code as overload, after which they keep
	// the work and retry later.
	if strings.HasPrefix(c.route, "/"+nodev1.NodeService_ServiceDesc.ServiceName+"/") {
		code = codes.ResourceExhausted
	}
	err := c.refuse(reasonMemory, status.New(code, text))
	if code == codes.Unavailable {
		return fanout.Overloaded(err)
	}
	if needed > mark {
		return reasons.Mark(reasons.TooLarge, err)
	}
	return err
}

func (c *call) refuse(reason string, why *status.Status) error {
	c.budget.refused.WithLabelValues(reason).Inc()
	if line := c.budget.log.Check(zap.WarnLevel, "a request was refused"); line != nil {
		client, _ := peer.FromContext(c.ctx)
		line.Write(zap.String("route", c.route), zap.Stringer("client", client.Addr), zap.String("cause", why.Message()))
	}
	return why.Err()
}
