package audit

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/security/access"
)

// RequestIDHeader carries a request's id. A client may choose the id, and the server returns it in the response headers.
const RequestIDHeader = "x-request-id"

const (
	requestIDBytesMax = 64
	messageBytesMax   = 1 << 10
)

// ServerOptions returns the options that audit a gRPC server. Put them after those of package access, which identify the caller.
// A nil Log audits nothing.
func (l *Log) ServerOptions() []grpc.ServerOption {
	if l == nil {
		return nil
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(l.Unary), grpc.ChainStreamInterceptor(l.Stream)}
}

// Unary is the unary server interceptor.
func (l *Log) Unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (answer any, err error) {
	if l == nil || !l.options.Audited(info.FullMethod) {
		return handler(ctx, request)
	}
	action, err := l.begin(ctx, info.FullMethod, request)
	if err != nil {
		return nil, err
	}
	defer action.end(&err)
	answer, err = handler(forwardActor(ctx, action.record), request)
	action.returned, action.response = true, answer
	return answer, err
}

// Stream is the stream server interceptor. It logs the attempt when the first message arrives, and records that message as the
// request.
func (l *Log) Stream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) (err error) {
	if l == nil || !l.options.Audited(info.FullMethod) {
		return handler(server, stream)
	}
	audited := &auditedStream{ServerStream: stream, log: l, method: info.FullMethod}
	defer func() {
		if audited.action != nil {
			audited.action.end(&err)
		}
	}()
	err = handler(server, audited)
	if audited.action != nil {
		audited.action.returned = true
	}
	return err
}

type auditedStream struct {
	grpc.ServerStream
	log    *Log
	method string
	action *action
}

// RecvMsg is called by one goroutine at a time.
func (s *auditedStream) RecvMsg(message any) error {
	err := s.ServerStream.RecvMsg(message)
	if err == nil && s.action == nil {
		s.action, err = s.log.begin(s.Context(), s.method, message)
	}
	return err
}

// action is an audited call in progress.
type action struct {
	log *Log
	// record is the attempt's log record.
	record Record
	// returned is set when the handler returns. If it stays false, the handler panicked.
	returned bool
	// response is the result of a unary handler.
	response any
}

// begin writes the attempt record. If that fails, it returns an error for the client, and the action must not run.
func (l *Log) begin(ctx context.Context, method string, request any) (*action, error) {
	identity, known := access.FromContext(ctx)
	if !known {
		identity.How = access.Anonymous
	}
	record := Record{
		Time: time.Now(), Phase: Attempt, RequestID: requestID(ctx), Who: identity.Name, How: string(identity.How), Method: method,
		Actor: claimed(ctx, operationOf(request).GetActor(), actorHeader, actorBytesMax), Action: summarize(request),
		Why: claimed(ctx, operationOf(request).GetReason(), reasonHeader, messageBytesMax),
	}
	if caller, ok := peer.FromContext(ctx); ok && caller.Addr != nil {
		record.Peer = caller.Addr.String()
	}
	record.Request, record.DryRun = describe(request)
	if err := l.write(record); err != nil {
		return nil, status.Error(codes.Unavailable,
			"nothing was done: the audit log cannot be written; see the server's log, make room on its disk, and try again")
	}
	return &action{log: l, record: record}, nil
}

// end writes the outcome record. A write error does not change the response: the action has already run, and a caller that got an
// error would repeat it.
func (a *action) end(err *error) {
	outcome := a.record
	outcome.Time, outcome.Phase, outcome.Request = time.Now(), Outcome, nil
	outcome.DurationSeconds = outcome.Time.Sub(a.record.Time).Seconds()
	result := status.Convert(*err)
	outcome.Code, outcome.Message = result.Code().String(), shorten(result.Message(), messageBytesMax)
	if !a.returned {
		outcome.Code, outcome.Message = codes.Internal.String(), "panic"
	}
	if response, ok := a.response.(proto.Message); ok && *err == nil && proto.Size(response) > 0 {
		outcome.Response, _ = describe(response)
	}
	_ = a.log.write(outcome) // logged and counted
	if e := a.event(outcome); e != nil && a.log.options.History != nil {
		a.log.options.History(e)
	}
}

// requestID returns the id that the caller chose, or generates one. It also sets the id in the response headers.
func requestID(ctx context.Context) string {
	var id string
	headers, _ := metadata.FromIncomingContext(ctx)
	if given := headers.Get(RequestIDHeader); len(given) == 1 && validRequestID(given[0]) {
		id = given[0]
	} else {
		var random [8]byte
		rand.Read(random[:]) // never fails
		id = hex.EncodeToString(random[:])
	}
	_ = grpc.SetHeader(ctx, metadata.Pairs(RequestIDHeader, id)) // an error means that the caller has gone
	return id
}

func validRequestID(id string) bool {
	return id != "" && len(id) <= requestIDBytesMax && !strings.ContainsFunc(id, func(r rune) bool { return r <= ' ' || r > '~' })
}
