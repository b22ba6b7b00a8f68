package objects

import (
	"bytes"
	"context"
	"fmt"

	"github.com/minio/minio-go/v7"
)

// Check is Bucket's.
func (s *S3) Check(ctx context.Context) error { return check(ctx, s) }

// Put is Bucket's.
func (s *S3) Put(ctx context.Context, name string, content []byte) error {
	return s.put(ctx, name, content, minio.PutObjectOptions{})
}

// PutIfAbsent is Bucket's. Services that do not know the condition either say so
// or overwrite the object; Amazon's, MinIO and Ceph know it.
func (s *S3) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	var options minio.PutObjectOptions
	options.SetMatchETagExcept("*")
	return s.put(ctx, name, content, options)
}

func (s *S3) put(ctx context.Context, name string, content []byte, options minio.PutObjectOptions) error {
	if err := checkName(name); err != nil {
		return err
	}
	// One request, so that it is done whole or not at all; and the checksum that
	// every service knows.
	options.DisableMultipart, options.SendContentMd5 = true, true
	options.ContentType, options.ServerSideEncryption = "application/octet-stream", s.encryption
	_, err := s.core.Client.PutObject(ctx, s.bucket, name, bytes.NewReader(content), int64(len(content)), options)
	return s.s3Error(ctx, err, "put", name)
}

// Get is Bucket's.
func (s *S3) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	if err := checkLength(limit); err != nil {
		return nil, err
	}
	answer, err := s.get(ctx, name, "")
	if err != nil {
		return nil, s.s3Error(ctx, err, "get", name)
	}
	defer answer.Close()
	if answer.size > limit {
		return nil, fmt.Errorf("%w: %s has %d bytes, more than %d", ErrTooLarge, name, answer.size, limit)
	}
	content, err := answer.read(0, answer.size)
	return content, s.s3Error(ctx, err, "get", name)
}

// GetRange is Bucket's.
func (s *S3) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	if err := checkLength(length); err != nil {
		return nil, 0, err
	}
	wanted := fmt.Sprintf("bytes=%d", offset)
	if offset >= 0 {
		wanted = fmt.Sprintf("bytes=%d-%d", offset, offset+min(length, 1<<62-offset)-1)
	}
	answer, err := s.get(ctx, name, wanted)
	if invalidRange(err) {
		// The object ends before the range, or is empty.
		found, err := s.whole(ctx, name)
		return []byte{}, found.Size, err
	}
	if err != nil {
		return nil, 0, s.s3Error(ctx, err, "get range of", name)
	}
	defer answer.Close()
	content, err := answer.read(bounds(answer.size, offset, length))
	if err != nil {
		return nil, 0, s.s3Error(ctx, err, "get range of", name)
	}
	return content, answer.size, nil
}

// Attributes is Bucket's. It does not ask by HEAD, whose answers have no content: they
// cannot tell a missing object from a missing bucket, or S3 from a proxy.
func (s *S3) Attributes(ctx context.Context, name string) (Attributes, error) {
	answer, err := s.get(ctx, name, "bytes=0-0")
	if invalidRange(err) {
		return s.whole(ctx, name)
	}
	if err != nil {
		return Attributes{}, s.s3Error(ctx, err, "look at", name)
	}
	defer answer.Close()
	// What is not read to its end costs the connection.
	_, err = answer.read(0, min(1, answer.size))
	return Attributes{Size: answer.size, Modified: answer.modified}, s.s3Error(ctx, err, "look at", name)
}

// whole looks at an object of which no range can be had: mostly it is empty. Of a larger
// one only the beginning of the answer is read, which costs the connection.
func (s *S3) whole(ctx context.Context, name string) (Attributes, error) {
	answer, err := s.get(ctx, name, "")
	if err != nil {
		return Attributes{}, s.s3Error(ctx, err, "look at", name)
	}
	return Attributes{Size: answer.size, Modified: answer.modified}, s.s3Error(ctx, answer.Close(), "look at", name)
}

// Delete is Bucket's. S3 does not tell whether there was an object.
func (s *S3) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	err := s.core.RemoveObject(ctx, s.bucket, name, minio.RemoveObjectOptions{})
	return s.s3Error(ctx, err, "delete", name)
}

// get asks for a range, or for all of an object if wanted is empty. Errors are
// not translated.
func (s *S3) get(ctx context.Context, name, wanted string) (answered, error) {
	if err := checkName(name); err != nil {
		return answered{}, err
	}
	var options minio.GetObjectOptions
	if wanted != "" {
		options.Set("Range", wanted)
	}
	body, found, header, err := s.core.GetObject(ctx, s.bucket, name, options)
	if err != nil {
		return answered{}, err
	}
	answer, err := newAnswered(body, found.Size, header)
	answer.modified = found.LastModified
	return answer, err
}
