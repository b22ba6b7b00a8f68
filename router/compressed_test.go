package router

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/stats"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// answerEncodings records the compression of each response.
type answerEncodings struct {
	mu   sync.Mutex
	seen []string
}

func (*answerEncodings) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }
func (*answerEncodings) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}
func (*answerEncodings) HandleConn(context.Context, stats.ConnStats) {}

func (a *answerEncodings) HandleRPC(_ context.Context, event stats.RPCStats) {
	if header, ok := event.(*stats.InHeader); ok {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.seen = append(a.seen, header.Compression)
	}
}

// The router accepts every compression that Pyroscope's clients offer, and responds with the same one.
func TestCompressedCalls(t *testing.T) {
	for _, name := range []string{"", "gzip", "snappy"} {
		c := newFakeCluster(t, 1, 1, 1)
		answers := &answerEncodings{}
		conn := dial(t, servePublic(t, c.start(t, Options{}), Options{}, nil), grpc.WithStatsHandler(answers),
			grpc.WithDefaultCallOptions(grpc.UseCompressor(name)))
		want := &metastorev1.QueryMetadataResponse{Blocks: []*metastorev1.BlockMeta{newBlock("a", 1, 1)}}
		if _, err := metastorev1.NewIndexServiceClient(conn).AddBlock(t.Context(), &metastorev1.AddBlockRequest{Block: want.GetBlocks()[0]}); err != nil {
			t.Fatalf("%q: %v", name, err)
		}
		got, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata(t.Context(),
			&metastorev1.QueryMetadataRequest{TenantId: []string{"a"}, Query: "{}"})
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("%q: got %v, %v", name, got, err)
		}
		answers.mu.Lock()
		if !slices.Equal(answers.seen, []string{name, name}) {
			t.Errorf("%q: answers are compressed with %q", name, answers.seen)
		}
		answers.mu.Unlock()
	}
}

// A compression bomb is refused before it is fully decompressed.
func TestCompressedBombs(t *testing.T) {
	slowtest.Skip(t)
	const limit = 8 << 20
	public, err := ServerOptions(Options{MaxRequestBytes: limit}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	nodes, err := NodeServerOptions(nil, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		compressor string
		options    []grpc.ServerOption
		limit      uint64
		copies     int // number of 16 MiB pieces
	}{
		{"gzip", public, limit, 200},
		{"snappy", public, limit, 8}, // snappy shrinks data by a factor of 20 at most
		{"gzip", nodes, 2 * MaxMessageBytes, 256},
		{"snappy", nodes, 2 * MaxMessageBytes, 128},
	} {
		server := grpc.NewServer(c.options...)
		metastorev1.RegisterIndexServiceServer(server, metastorev1.UnimplementedIndexServiceServer{})
		address := listen(t, server)
		message := bytes.Repeat(compressed(t, c.compressor, make([]byte, 16<<20)), c.copies)
		if uint64(len(message)) > c.limit {
			t.Fatalf("%s: the message has %d bytes, and is refused for that", c.compressor, len(message))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		code := sendCompressed(t, address, c.compressor, message)
		runtime.ReadMemStats(&after)
		if code != codes.ResourceExhausted {
			t.Errorf("%s, %d MiB in %d bytes: %v", c.compressor, 16*c.copies, len(message), code)
		}
		if took := after.TotalAlloc - before.TotalAlloc; took > 3*c.limit {
			t.Errorf("%s, %d MiB in %d bytes: took %d MiB, the limit is %d MiB", c.compressor, 16*c.copies, len(message), took>>20, c.limit>>20)
		}
	}
}

func compressed(t *testing.T, compressor string, content []byte) []byte {
	t.Helper()
	var to bytes.Buffer
	w, err := encoding.GetCompressor(compressor).Compress(&to)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(content); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return to.Bytes()
}

// sendCompressed sends an already compressed AddBlock request, which gRPC's client cannot do.
func sendCompressed(t *testing.T, address, compressor string, message []byte) codes.Code {
	t.Helper()
	header := binary.BigEndian.AppendUint32([]byte{1}, uint32(len(message)))
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+addBlockRoute,
		io.MultiReader(bytes.NewReader(header), bytes.NewReader(message)))
	if err != nil {
		t.Fatal(err)
	}
	request.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "Grpc-Encoding": {compressor}}
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		t.Fatal(err)
	}
	sent := response.Trailer.Get("Grpc-Status")
	if sent == "" { // a response without a body has its status in the headers
		sent = response.Header.Get("Grpc-Status")
	}
	code, err := strconv.Atoi(sent)
	if err != nil {
		t.Fatalf("status %q of %v", sent, response)
	}
	return codes.Code(code)
}
