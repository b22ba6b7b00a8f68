package access

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/internal/textfile"
)

const (
	fileBytesMax = 4 << 20
	nameBytesMax = 128
	// tokenBytesMax limits how many bytes are hashed for an unauthenticated caller.
	tokenBytesMax = 512
)

// policy is a parsed access file. It is immutable.
type policy struct {
	// tokens is keyed by the token's hash, hashed again with a per-process secret; see tokenKey.
	tokens map[[sha256.Size]byte]tokenHolder
	secret [sha256.Size]byte
	// certificates maps common names to roles. A certificate that is not listed gets the roles that it carries itself.
	certificates map[string]Roles
	// anonymous holds the roles of callers without credentials.
	anonymous Roles
}

type tokenHolder struct {
	name  string
	hash  [sha256.Size]byte
	roles Roles
}

// fileContent is the YAML structure of an access file.
type fileContent struct {
	Tokens []struct {
		Name   string   `yaml:"name"`
		SHA256 string   `yaml:"sha256"`
		Roles  []string `yaml:"roles"`
	} `yaml:"tokens"`
	Certificates []struct {
		Name  string   `yaml:"name"`
		Roles []string `yaml:"roles"`
	} `yaml:"certificates"`
	Anonymous []string `yaml:"anonymous"`
}

// Validate reads an access file, and returns an error that lists all its problems. Like a reload, and unlike a
// start, it refuses a file that looks half written.
func Validate(path string) error {
	content, err := readFile(path)
	if err != nil {
		return err
	}
	if _, err := parse(content); err != nil {
		return err
	}
	return checkWhole(content)
}

func readFile(path string) ([]byte, error) {
	content, err := textfile.Read(path, fileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("access file cannot be read: %w", err)
	}
	return content, nil
}

// parse parses an access file, and returns an error that lists all its problems. Errors never quote a hash, because a token
// pasted there by mistake would end up in the log.
func parse(content []byte) (*policy, error) {
	if err := textfile.Check(content); err != nil {
		return nil, fmt.Errorf("access file: %w", err)
	}
	var file fileContent
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	decoder.KnownFields(true)
	if err := decoder.Decode(&file); err != nil && !errors.Is(err, io.EOF) {
		if cause := textfile.CheckPasted(content); cause != nil {
			return nil, fmt.Errorf("access file: %w", cause)
		}
		return nil, errors.New("access file: invalid YAML: want these lists: tokens (name, sha256, roles), certificates (name, " +
			"roles) and anonymous (roles)" + yamlLine(err))
	}
	if err := decoder.Decode(new(fileContent)); !errors.Is(err, io.EOF) {
		return nil, errors.New("access file: more than one YAML document")
	}
	p := &policy{tokens: map[[sha256.Size]byte]tokenHolder{}, certificates: map[string]Roles{}}
	rand.Read(p.secret[:]) // never fails
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("access file: "+format, args...))
	}
	names := map[string]bool{}
	for i, entry := range file.Tokens {
		where := fmt.Sprintf("token %d (%.60q)", i+1, entry.Name)
		if err := checkName(entry.Name); err != nil {
			fault("%s: %w", where, err)
		} else if names[entry.Name] {
			fault("%s: duplicate name: each token needs its own name for the audit log", where)
		}
		names[entry.Name] = true
		roles, err := parseRoles(entry.Roles)
		if err != nil {
			fault("%s: %w", where, err)
		}
		hash, err := parseHash(entry.SHA256)
		if err != nil {
			fault("%s: %w", where, err)
			continue
		}
		holder := tokenHolder{entry.Name, hash, roles}
		if slices.Contains(hashes(""), hash) {
			fault("%s: the token is empty", where)
		}
		key := p.tokenKey(holder.hash)
		if other, twice := p.tokens[key]; twice {
			fault("%s: has the same token as %.60q: create a new token", where, other.name)
		}
		p.tokens[key] = holder
	}
	for i, entry := range file.Certificates {
		where := fmt.Sprintf("certificate %d (%.60q)", i+1, entry.Name)
		roles, err := parseRoles(entry.Roles)
		if err = errors.Join(checkName(entry.Name), err); err != nil {
			fault("%s: %w", where, err)
		}
		if _, twice := p.certificates[entry.Name]; twice {
			fault("%s: duplicate name", where)
		}
		p.certificates[entry.Name] = roles
	}
	var err error
	if p.anonymous, err = parseRoles(file.Anonymous); err != nil {
		fault("anonymous: %w", err)
	}
	if p.anonymous&^(Read|Write) != 0 {
		fault("anonymous: has the roles %s, but anonymous callers may only have read and write", p.anonymous)
	}
	return p, errors.Join(faults...)
}

// checkWhole returns an error if a valid access file looks half written, and so would lock callers out.
func checkWhole(content []byte) error {
	if err := textfile.WholeYAML(content); err != nil {
		return fmt.Errorf("access file: %w", err)
	}
	var file fileContent
	err := yaml.Unmarshal(content, &file)
	tokenLacksRoles := len(file.Tokens) > 0 && file.Tokens[len(file.Tokens)-1].Roles == nil
	certificateLacksRoles := len(file.Certificates) > 0 && file.Certificates[len(file.Certificates)-1].Roles == nil
	if err != nil || tokenLacksRoles || certificateLacksRoles {
		return errors.New("access file: the last token or certificate has no roles, as if the file were half written: " +
			"if that is meant, write roles: []")
	}
	return nil
}

// parseHash parses a hexadecimal SHA-256. It ignores the file name that sha256sum prints after the hash.
func parseHash(text string) ([sha256.Size]byte, error) {
	digits, _, _ := strings.Cut(strings.TrimSpace(text), " ")
	hash, err := hex.DecodeString(digits)
	if err != nil || len(hash) != sha256.Size {
		return [sha256.Size]byte{}, errors.New("sha256 is not 64 hexadecimal digits: " +
			"compute it with `printf %s \"$TOKEN\" | sha256sum` or `sha256sum TOKEN-FILE`")
	}
	return [sha256.Size]byte(hash), nil
}

// hashes returns three hashes: of the token alone, of the token plus LF, and of the token plus CRLF. This way the access file may
// also hold the hash of a whole token file, with its final line break. Two tokens cannot be confused, because no token ends in a
// line break.
func hashes(token string) [][sha256.Size]byte {
	return [][sha256.Size]byte{sha256.Sum256([]byte(token)), sha256.Sum256([]byte(token + "\n")), sha256.Sum256([]byte(token + "\r\n"))}
}

// yamlLine extracts the line number from a YAML error. It drops the rest of the text, which may contain a token.
func yamlLine(err error) string {
	_, after, found := strings.Cut(err.Error(), "line ")
	digits := len(after) - len(strings.TrimLeft(after, "0123456789"))
	if !found || digits == 0 {
		return ""
	}
	return ": see line " + after[:digits]
}

func parseRoles(names []string) (Roles, error) {
	var roles Roles
	var faults []error
	for _, name := range names {
		role, err := parseRole(name)
		faults = append(faults, err)
		roles |= role
	}
	return roles, errors.Join(faults...)
}

func checkName(name string) error {
	switch {
	case name == "":
		return errors.New("the name is missing")
	case len(name) > nameBytesMax:
		return fmt.Errorf("the name has more than %d bytes", nameBytesMax)
	case strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsGraphic(r) || r == unicode.ReplacementChar }):
		return errors.New("the name has unprintable characters")
	}
	return nil
}

// tokenKey returns the map key for a token's hash. The key depends on a per-process secret, so lookup times reveal nothing about
// the stored hashes.
func (p *policy) tokenKey(hash [sha256.Size]byte) [sha256.Size]byte {
	return sha256.Sum256(append(p.secret[:], hash[:]...))
}

// holder returns the name and roles that belong to a token.
func (p *policy) holder(token string) (tokenHolder, bool) {
	for _, hash := range hashes(token) {
		if found, ok := p.tokens[p.tokenKey(hash)]; ok && subtle.ConstantTimeCompare(found.hash[:], hash[:]) == 1 {
			return found, true
		}
	}
	return tokenHolder{}, false
}
