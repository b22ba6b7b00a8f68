package objects

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/skerrydb/skerry/internal/textfile"
)

// s3Credentials returns the first credential source that the options configure. If there is none, it returns a chain that tries the
// environment, the user's AWS files, and the IAM role of the pod or machine, in that order.
func s3Credentials(options S3Options, role *s3Role) *credentials.Credentials {
	switch {
	case options.SignatureV2:
		return credentials.NewStaticV2(options.AccessKeyID, options.SecretAccessKey, "")
	case options.AccessKeyID != "":
		return credentials.NewStaticV4(options.AccessKeyID, options.SecretAccessKey, "")
	case options.CredentialsFile != "":
		return credentials.New(&credentialsFile{FileAWSCredentials: credentials.FileAWSCredentials{Filename: options.CredentialsFile, Profile: "default"}})
	}
	return credentials.NewChainCredentials([]credentials.Provider{
		&credentials.EnvAWS{}, &credentials.EnvMinio{}, &credentials.FileAWSCredentials{}, role,
	})
}

// CheckS3Credentials reads a file for S3Options.CredentialsFile, and returns an error if it holds no key.
func CheckS3Credentials(path string) error {
	value, err := s3Credentials(S3Options{CredentialsFile: path}, nil).GetWithContext(nil)
	if err != nil {
		return err
	}
	return checkKey(path, value)
}

// amazonKeyID matches the id of a key from Amazon, whose secret has amazonSecretBytes.
var amazonKeyID = regexp.MustCompile(`^A[KS]IA[A-Z0-9]{16}$`)

const amazonSecretBytes = 40

func checkKey(path string, key credentials.Value) error {
	if key.AccessKeyID == "" || key.SecretAccessKey == "" {
		return fmt.Errorf("%s lacks aws_access_key_id or aws_secret_access_key in its section [default]", path)
	}
	if amazonKeyID.MatchString(key.AccessKeyID) && len(key.SecretAccessKey) < amazonSecretBytes {
		return fmt.Errorf("%s has a secret of fewer than %d characters, as if it were half written", path, amazonSecretBytes)
	}
	if amazonKeyID.MatchString(key.AccessKeyID) && key.AccessKeyID[:4] == "ASIA" && key.SessionToken == "" {
		return fmt.Errorf("%s has a temporary key without its aws_session_token", path)
	}
	return nil
}

// credentialsFile reloads the file when it changes, so that keys can be rotated without a restart. While the
// file is unusable or half written, the last good key stays in use.
type credentialsFile struct {
	credentials.FileAWSCredentials
	modified time.Time
	// good is the last good key, and content is the file that had it.
	good    credentials.Value
	content []byte
}

const credentialsFileBytesMax = 1 << 20

func (f *credentialsFile) Retrieve() (credentials.Value, error) {
	return f.RetrieveWithCredContext(nil)
}

func (f *credentialsFile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	content, _ := textfile.Read(f.Filename, credentialsFileBytesMax) // The next line reports a file that cannot be read.
	key, err := f.read(cc)
	length := func(v credentials.Value) int { return len(v.AccessKeyID + v.SecretAccessKey + v.SessionToken) }
	cut := textfile.LostLineBreak(f.content, content) && length(key) < length(f.good)
	if err == nil && !cut && checkKey(f.Filename, key) == nil {
		f.good = key
		f.content = content
	} else if f.good.AccessKeyID != "" && f.good.Expiration.IsZero() {
		f.modified = time.Time{} // The next request reads the file again.
		return f.good, nil
	}
	return key, err
}

func (f *credentialsFile) read(cc *credentials.CredContext) (credentials.Value, error) {
	info, err := os.Stat(f.Filename)
	if err != nil {
		return credentials.Value{}, CauseCredentials.Mark(err)
	}
	// The library reads without a limit.
	if !info.Mode().IsRegular() || info.Size() > credentialsFileBytesMax {
		err := fmt.Errorf("credentials file %s: want a regular file of at most 1 MiB", f.Filename)
		return credentials.Value{}, CauseCredentials.Mark(err)
	}
	value, err := f.FileAWSCredentials.RetrieveWithCredContext(cc)
	if err != nil {
		return value, CauseCredentials.Mark(f.explain(err))
	}
	f.modified = info.ModTime()
	return value, nil
}

// quotesLine matches the errors of the library's parser that quote a line of the file, which may hold the secret.
var quotesLine = regexp.MustCompile(`^(key-value delimiter not found|empty key name|missing closing key quote|unclosed section)`)

// explain improves the library's parse errors: it detects UTF-16 files, and removes quoted lines that may contain the secret.
func (f *credentialsFile) explain(err error) error {
	content, readErr := os.ReadFile(f.Filename)
	if readErr == nil && bytes.IndexByte(content, 0) >= 0 {
		return fmt.Errorf("credentials file %s is in UTF-16 or is not text: save it as UTF-8", f.Filename)
	}
	if problem := quotesLine.FindString(err.Error()); problem != "" {
		return fmt.Errorf("credentials file %s: %s: want the line [default], and lines of the form NAME = VALUE", f.Filename, problem)
	}
	return err
}

func (f *credentialsFile) IsExpired() bool {
	if f.FileAWSCredentials.IsExpired() {
		return true
	}
	info, err := os.Stat(f.Filename)
	return err == nil && !info.ModTime().Equal(f.modified)
}
