package access

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/textfile"
)

// Client holds the credentials with which a program calls a server that is protected by a Gate.
type Client struct {
	// TokenFile is the path of a file that contains only the token. The file is re-read periodically. If the path is empty, no
	// token is sent.
	TokenFile string
	// TLS holds the transport credentials, or nil for plaintext.
	TLS credentials.TransportCredentials
	// SendTokenInPlaintext allows sending the token to another machine without TLS, where others could read it.
	SendTokenInPlaintext bool
}

// DialOptions returns the options for a connection, including transport credentials. It reads the token file, so that an invalid
// file is reported now and not at the first call.
func (c Client) DialOptions() ([]grpc.DialOption, error) {
	transport := c.TLS
	if transport == nil {
		transport = plaintext{insecure.NewCredentials()}
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(transport)}
	if c.TokenFile == "" {
		return options, nil
	}
	token := &fileToken{path: c.TokenFile, plaintext: c.SendTokenInPlaintext}
	if _, err := token.read(time.Now()); err != nil {
		return nil, err
	}
	return append(options, grpc.WithPerRPCCredentials(token)), nil
}

// plaintext is transport credentials without TLS that record whether a connection is local. It checks the connection's remote
// address, because a host name could resolve to anything.
type plaintext struct {
	credentials.TransportCredentials
}

type plaintextInfo struct {
	credentials.CommonAuthInfo
	local bool
}

// AuthType implements credentials.AuthInfo.
func (plaintextInfo) AuthType() string { return "insecure" }

// ClientHandshake leaves the connection unchanged, and records whether it is local.
func (p plaintext) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return raw, plaintextInfo{credentials.CommonAuthInfo{SecurityLevel: credentials.NoSecurity}, isLocal(raw.RemoteAddr())}, nil
}

// Clone implements credentials.TransportCredentials.
func (p plaintext) Clone() credentials.TransportCredentials {
	return plaintext{p.TransportCredentials.Clone()}
}

func isLocal(address net.Addr) bool {
	switch address := address.(type) {
	case *net.TCPAddr:
		return address.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

// tokenAge is how long a token is used before its file is read again.
const tokenAge = 10 * time.Second

// fileToken sends a token with each call.
type fileToken struct {
	path      string
	plaintext bool

	mu    sync.Mutex
	token string
	// content is the file that had the token.
	content []byte
	at      time.Time
}

// RequireTransportSecurity returns false, because GetRequestMetadata decides for each connection whether the token may be sent.
func (f *fileToken) RequireTransportSecurity() bool { return false }

type withoutToken struct{}

// WithoutToken returns a context whose calls carry no token. Use it when the server may not be the intended one.
func WithoutToken(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutToken{}, true)
}

// GetRequestMetadata returns the authorization header. It fails if the connection is one that others could read.
func (f *fileToken) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	if ctx.Value(withoutToken{}) != nil {
		return nil, nil
	}
	if err := f.mayBeSent(ctx); err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	token, err := f.read(time.Now())
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	return map[string]string{"authorization": "Bearer " + token}, nil
}

func (f *fileToken) mayBeSent(ctx context.Context) error {
	info, _ := credentials.RequestInfoFromContext(ctx)
	if known, ok := info.AuthInfo.(plaintextInfo); ok && known.local || f.plaintext {
		return nil
	}
	if credentials.CheckSecurityLevel(info.AuthInfo, credentials.PrivacyAndIntegrity) == nil && info.AuthInfo != nil {
		return nil
	}
	return errors.New("refusing to send the token over a connection that others could read: use TLS, or send the token anyway with -insecure-token")
}

// read returns the token. If the file has become invalid or looks half written, it keeps returning the last valid token.
func (f *fileToken) read(now time.Time) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.token != "" && now.Sub(f.at) < tokenAge {
		return f.token, nil
	}
	content, _ := textfile.Read(f.path, tokenFileBytesMax) // The next line reports a file that cannot be read.
	token, err := readToken(f.path)
	if err != nil && f.token == "" {
		return "", err
	}
	cut := textfile.LostLineBreak(f.content, content) && len(token) < len(f.token)
	if err == nil && !cut {
		f.token = token
		f.content = content
	}
	f.at = now
	return f.token, nil
}

// tokenFileBytesMax is large enough for a token in UTF-16 with surrounding blank lines.
const tokenFileBytesMax = 4 << 10

func readToken(path string) (string, error) {
	content, err := textfile.Read(path, tokenFileBytesMax)
	if err != nil {
		return "", fmt.Errorf("token file cannot be read: %w", err)
	}
	token := strings.TrimSpace(string(content))
	switch {
	case token == "":
		return "", fmt.Errorf("token file %s is empty: want the token and nothing else", path)
	case len(token) > tokenBytesMax:
		return "", fmt.Errorf("token file %s has more than %d bytes: want the token and nothing else", path, tokenBytesMax)
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", fmt.Errorf("token file %s contains spaces or other invalid characters: want the token and nothing else", path)
	}
	return token, nil
}
