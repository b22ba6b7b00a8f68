package textfile

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/skerrydb/skerry/internal/textfile/textfiletest"
)

func write(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestRead(t *testing.T) {
	const text = "name: \"Zoë 🦀\"\r\n\r\n"
	for name, content := range map[string]string{
		"as it is":              text,
		"marked":                "\ufeff" + text,
		"UTF-16, little endian": textfiletest.UTF16("\ufeff"+text, binary.LittleEndian),
		"UTF-16, big endian":    textfiletest.UTF16("\ufeff"+text, binary.BigEndian),
	} {
		if got, err := Read(write(t, content), len(content)); err != nil || string(got) != text {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
		got, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(content))))
		if err != nil || string(got) != text {
			t.Errorf("%s, as a stream: got %q, %v", name, got, err)
		}
	}
	for content, want := range map[string]string{
		"": "", "\ufeff": "", "\xff\xfe": "", "\xfc": "\xfc",
		"\ufeffa\n\ufeffb\ufeff": "a\nb\ufeff",
	} {
		if got, err := Read(write(t, content), 100); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v", content, got, err)
		}
	}
}

func TestReadRefuses(t *testing.T) {
	const secret = "secret"
	for content, want := range map[string]string{
		textfiletest.UTF16(secret, binary.LittleEndian): "save it as UTF-8",
		textfiletest.UTF16(secret, binary.BigEndian):    "save it as UTF-8",
		secret + "\x00":             "save it as UTF-8",
		strings.Repeat(secret, 100): "has more than 599 bytes",
	} {
		path := write(t, content)
		if _, err := Read(path, 599); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) ||
			strings.Contains(err.Error(), secret) {
			t.Errorf("%q: got %v", content, err)
		}
	}
	if _, err := Read("/nonexistent", 1); err == nil || !strings.Contains(err.Error(), "check that the path is right") {
		t.Errorf("no file: got %v", err)
	}
}

// A stream without a byte-order mark is passed through unchanged, even if it is binary.
func TestReaderPassesOn(t *testing.T) {
	for _, content := range []string{"", "\x00", "\x00\x00\x01\xff\xfe", "\xef\xbb", strings.Repeat("\x00\xff", 10_000)} {
		got, err := io.ReadAll(NewReader(strings.NewReader(content)))
		if err != nil || !bytes.Equal(got, []byte(content)) {
			t.Errorf("%.20q: got %.20q, %v", content, got, err)
		}
	}
}

func TestCheck(t *testing.T) {
	if err := Check([]byte("Zoë\n\n🦀\n")); err != nil {
		t.Error(err)
	}
	if err := Check([]byte("a\nb\nZo\xeb\n")); err == nil || !strings.HasPrefix(err.Error(), "line 3 is not in UTF-8") {
		t.Errorf("got %v", err)
	}
}
