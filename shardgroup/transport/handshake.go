package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
)

// A connection starts with a hello and its answer. Both begin with the magic bytes and the version, and will in all future
// versions too. The other fields may change with the version. Sizes are in bytes:
//
//	hello   magic 8, version 2, kind 2, deployment 8, address length 2, address, CRC32C 4
//	answer  magic 8, version 2, verdict 2, deployment 8, CRC32C 4
//
// Numbers are big endian. The deployment id tells clusters apart.
//
// A caller offers compression by a suffix of its address. Releases up to 0.2.0 only log the address, so they accept the
// connection as it is. A new version or kind would make them refuse it, and raise an alert.
const (
	compressionOffer = " zstd"
	magic            = "SkerryRf"
	formatVersion    = 1
	prefixBytes      = len(magic) + 2
	helloRestBytes   = 2 + 8 + 2
	answerBytes      = prefixBytes + 2 + 8 + 4
	addressBytesMax  = 512
)

// Errors of the handshake. Metrics and tests distinguish them.
var (
	// ErrStranger means that the other side does not speak this protocol.
	ErrStranger = errors.New("not a Raft peer")
	// ErrVersion means that the other side speaks another version of the protocol.
	ErrVersion = errors.New("another version of the Raft transport")
	// ErrForeign means that the other side belongs to another cluster.
	ErrForeign = errors.New("a node of another cluster")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// kind is what a connection carries.
type kind uint16

const (
	messageKind  kind = 1
	snapshotKind kind = 2
)

func (k kind) String() string {
	if k == snapshotKind {
		return "snapshot"
	}
	return "messages"
}

// hello is the first message of a connection, in which the caller identifies itself.
type hello struct {
	kind       kind
	deployment uint64
	address    string // the caller's Raft address
	compresses bool
}

func (h hello) append(to []byte) []byte {
	if h.compresses && len(h.address+compressionOffer) <= addressBytesMax {
		h.address += compressionOffer
	}
	to = appendPrefix(to)
	to = binary.BigEndian.AppendUint16(to, uint16(h.kind))
	to = binary.BigEndian.AppendUint64(to, h.deployment)
	to = binary.BigEndian.AppendUint16(to, uint16(len(h.address)))
	to = append(to, h.address...)
	return binary.BigEndian.AppendUint32(to, crc32.Checksum(to, castagnoli))
}

func appendPrefix(to []byte) []byte {
	return binary.BigEndian.AppendUint16(append(to, magic...), formatVersion)
}

// readPrefix reads the magic bytes and the version. It returns ErrStranger for wrong magic bytes, and ErrVersion for another version.
func readPrefix(from io.Reader) ([]byte, error) {
	prefix := make([]byte, prefixBytes)
	if n, err := io.ReadFull(from, prefix); err != nil {
		if n > 0 && string(prefix[:n]) != (magic + "\x00\x01")[:n] {
			return nil, stranger(prefix[:n])
		}
		return nil, err
	}
	if string(prefix[:len(magic)]) != magic {
		return nil, stranger(prefix)
	}
	if version := binary.BigEndian.Uint16(prefix[len(magic):]); version != formatVersion {
		return nil, fmt.Errorf("%w: the peer uses version %d, and this node uses version %d", ErrVersion, version, formatVersion)
	}
	return prefix, nil
}

func stranger(begin []byte) error {
	if begin[0] == 0x16 || begin[0] == 0x15 { // TLS record types: handshake, alert
		return fmt.Errorf("%w: the other side speaks TLS, but TLS is not configured on this node", ErrStranger)
	}
	return fmt.Errorf("%w: the connection begins with %q", ErrStranger, begin)
}

// readHello reads the caller's hello. It fails with ErrStranger, ErrVersion or an I/O error.
func readHello(from io.Reader) (hello, error) {
	content, err := readPrefix(from)
	if err != nil {
		return hello{}, err
	}
	content = append(content, make([]byte, helloRestBytes)...)
	rest := content[prefixBytes:]
	if _, err := io.ReadFull(from, rest); err != nil {
		return hello{}, err
	}
	h := hello{kind: kind(binary.BigEndian.Uint16(rest)), deployment: binary.BigEndian.Uint64(rest[2:])}
	length := int(binary.BigEndian.Uint16(rest[10:]))
	if length > addressBytesMax {
		return hello{}, fmt.Errorf("%w: the address in the caller's hello message is too long (%d bytes)", ErrStranger, length)
	}
	tail := make([]byte, length+4)
	if _, err := io.ReadFull(from, tail); err != nil {
		return hello{}, err
	}
	h.address, h.compresses = strings.CutSuffix(string(tail[:length]), compressionOffer)
	if crc32.Checksum(append(content, tail[:length]...), castagnoli) != binary.BigEndian.Uint32(tail[length:]) {
		return hello{}, fmt.Errorf("%w: the caller's hello message is corrupt", ErrStranger)
	}
	if h.kind != messageKind && h.kind != snapshotKind {
		return hello{}, fmt.Errorf("%w: the caller's connection kind (%d) is unknown", ErrStranger, h.kind)
	}
	return h, nil
}

// verdict is the listener's response to a hello.
type verdict uint16

const (
	accepted     verdict = 0
	otherVersion verdict = 1
	otherCluster verdict = 2
	// acceptedCompressed is sent only to a caller that has offered compression.
	acceptedCompressed verdict = 3
)

func appendAnswer(to []byte, v verdict, deployment uint64) []byte {
	to = appendPrefix(to)
	to = binary.BigEndian.AppendUint16(to, uint16(v))
	to = binary.BigEndian.AppendUint64(to, deployment)
	return binary.BigEndian.AppendUint32(to, crc32.Checksum(to, castagnoli))
}

// readAnswer reads the response to a hello. It fails unless the listener accepted the connection and has the same
// deployment id.
func readAnswer(from io.Reader, deployment uint64) (compressed bool, err error) {
	content, err := readPrefix(from)
	if err != nil {
		return false, err
	}
	content = append(content, make([]byte, answerBytes-prefixBytes)...)
	rest := content[prefixBytes:]
	if _, err := io.ReadFull(from, rest); err != nil {
		return false, err
	}
	if crc32.Checksum(content[:answerBytes-4], castagnoli) != binary.BigEndian.Uint32(rest[10:]) {
		return false, fmt.Errorf("%w: the other side's handshake response is corrupt", ErrStranger)
	}
	theirs := binary.BigEndian.Uint64(rest[2:])
	switch v := verdict(binary.BigEndian.Uint16(rest)); {
	case v == otherCluster || theirs != deployment:
		return false, fmt.Errorf("%w: the peer's deployment id is %d, but this node's is %d", ErrForeign, theirs, deployment)
	case v == otherVersion:
		return false, fmt.Errorf("%w: the peer does not accept this node's version %d", ErrVersion, formatVersion)
	case v == acceptedCompressed:
		return true, nil
	case v != accepted:
		return false, fmt.Errorf("%w: the other side's handshake response (%d) is unknown", ErrStranger, v)
	}
	return false, nil
}
