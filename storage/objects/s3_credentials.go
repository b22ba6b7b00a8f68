package objects

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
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
	if err == nil && (value.AccessKeyID == "" || value.SecretAccessKey == "") {
		return fmt.Errorf("%s lacks aws_access_key_id or aws_secret_access_key in its section [default]", path)
	}
	return err
}

// credentialsFile reloads the file when it changes, so that keys can be rotated without a restart.
type credentialsFile struct {
	credentials.FileAWSCredentials
	modified time.Time
}

func (f *credentialsFile) Retrieve() (credentials.Value, error) {
	return f.RetrieveWithCredContext(nil)
}

func (f *credentialsFile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	info, err := os.Stat(f.Filename)
	if err != nil {
		return credentials.Value{}, CauseCredentials.Mark(err)
	}
	value, err := f.FileAWSCredentials.RetrieveWithCredContext(cc)
	if err != nil {
		return value, CauseCredentials.Mark(f.explain(info, err))
	}
	f.modified = info.ModTime()
	return value, nil
}

// quotesLine matches the errors of the library's parser that quote a line of the file, which may hold the secret.
var quotesLine = regexp.MustCompile(`^(key-value delimiter not found|empty key name|missing closing key quote|unclosed section)`)

// explain improves the library's parse errors: it detects UTF-16 files, and removes quoted lines that may contain the secret.
func (f *credentialsFile) explain(info os.FileInfo, err error) error {
	if info.Mode().IsRegular() && info.Size() <= 1<<20 {
		content, readErr := os.ReadFile(f.Filename)
		if readErr == nil && bytes.IndexByte(content, 0) >= 0 {
			return fmt.Errorf("credentials file %s is in UTF-16 or is not text: save it as UTF-8", f.Filename)
		}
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
