package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"net"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// The entries are noise, so only a stream that spans the frames can shrink them.
func TestReceiverIsNotSentWhatItHas(t *testing.T) {
	const size = 100 << 10
	from, to := startPeer(t, peerOptions{}), startPeer(t, peerOptions{})
	l := from.messageLink(t, to.address)
	for id, size := range slices.Repeat([]int{size, 10}, 20) {
		if err := l.SendMessageBatch(batchOf(uint64(id), size)); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(receive(t, to.batches).Requests[0].Entries[0].Cmd, noise[:size]) {
			t.Fatalf("batch %d has changed", id)
		}
	}
	if sent := from.value(t, "sent_bytes_total"); sent > 4*size {
		t.Errorf("20 copies of %d bytes take %g", size, sent)
	}
}

func TestOlderListenerGetsPlainFrames(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	read := make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err == nil {
			defer conn.Close()
			_, _ = readHello(conn)
			_, _ = conn.Write(appendAnswer(nil, accepted, deployment))
			_, _, err = newFrameReader(conn, messagesMethod, window, window).next()
		}
		read <- err
	}()
	l := startPeer(t, peerOptions{}).messageLink(t, listener.Addr().String())
	if err := errors.Join(l.SendMessageBatch(batchOf(1, 10_000)), receive(t, read)); err != nil {
		t.Error(err)
	}
}

func TestStreamKeepsEveryPayload(t *testing.T) {
	c, _ := newCompressor()
	d, _ := newDecompressor()
	random := rand.New(rand.NewPCG(1, 1))
	for i := range 300 {
		size := 1<<(9+random.IntN(13)) + random.IntN(3) - 1 // These sizes lie around those of zstd's blocks and window.
		part := noise[random.IntN(1000):][:1+random.IntN(size)>>random.IntN(16)]
		original := bytes.Repeat(part, size/len(part)+1)[:size]
		frame, err := c.compress(original)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := d.decompress(frame[headerBytes:], size); err != nil || !bytes.Equal(got, original) {
			t.Fatalf("payload %d of %d bytes has changed: %v", i, size, err)
		}
	}
}

func TestDecompressionIsBounded(t *testing.T) {
	const limit = 1 << 20
	zeros := make([]byte, 16*limit)
	payload := func(stated, actual, window int) []byte {
		start := binary.BigEndian.AppendUint32(nil, crc32.Checksum(zeros[:stated], castagnoli))
		out := bytes.NewBuffer(binary.AppendUvarint(start, uint64(stated)))
		encoder, _ := zstd.NewWriter(out, zstd.WithWindowSize(window), zstd.WithEncoderConcurrency(1))
		_, _ = encoder.Write(zeros[:actual])
		_ = encoder.Flush()
		return out.Bytes()
	}
	for name, payload := range map[string][]byte{
		"valid":            payload(limit, limit, windowBytes),
		"too large":        payload(limit+1, limit+1, windowBytes),
		"understated":      payload(1000, len(zeros), windowBytes),
		"overstated":       payload(2000, 1000, windowBytes),
		"a larger window":  payload(1000, 1000, 2*windowBytes),
		"a wrong checksum": append([]byte{1, 2, 3, 4}, payload(1000, 1000, windowBytes)[4:]...),
		"truncated":        {1, 2},
	} {
		d, _ := newDecompressor()
		if _, err := d.decompress(payload, limit); errors.Is(err, ErrFrame) == (name == "valid") || d.original.Len() > limit {
			t.Errorf("%s: %d bytes are decompressed: %v", name, d.original.Len(), err)
		}
	}
}
