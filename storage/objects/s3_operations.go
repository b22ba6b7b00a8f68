package objects

import (
	"bytes"
	"context"
	"fmt"

	"github.com/minio/minio-go/v7"
)

// Check implements Bucket.
func (s *S3) Check(ctx context.Context) error { return check(ctx, s) }

// Put implements Bucket.
func (s *S3) Put(ctx context.Context, name string, content []byte) error {
	return s.put(ctx, name, content, minio.PutObjectOptions{})
}

// PutIfAbsent implements Bucket with If-None-Match, which Amazon S3, MinIO, Ceph and versitygw support. Other services either
// return an error or overwrite the object.
func (s *S3) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	var options minio.PutObjectOptions
	options.SetMatchETagExcept("*")
	return s.put(ctx, name, content, options)
}

func (s *S3) put(ctx context.Context, name string, content []byte, options minio.PutObjectOptions) error {
	if err := checkName(name); err != nil {
		return err
	}
	// Use a single request so that the put is atomic, and Content-MD5 because every service verifies it.
	options.DisableMultipart, options.SendContentMd5 = true, true
	options.ContentType, options.ServerSideEncryption = "application/octet-stream", s.encryption
	_, err := s.core.Client.PutObject(ctx, s.bucket, name, bytes.NewReader(content), int64(len(content)), options)
	status := minio.ToErrorResponse(err).StatusCode
	err = s.s3Error(ctx, err, "put", name)
	if options.Header().Get("If-None-Match") != "" {
		return conditionRefused(err, status)
	}
	return err
}

// Get implements Bucket.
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

// GetRange implements Bucket.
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
		// The range starts past the end of the object, or the object is empty.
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

// Attributes implements Bucket. It sends HEAD, which storage tiers do not count as an access. The response has no body,
// so a missing object looks like a missing bucket or a proxy's page. After such a failure it therefore reads one byte.
func (s *S3) Attributes(ctx context.Context, name string) (Attributes, error) {
	if err := checkName(name); err != nil {
		return Attributes{}, err
	}
	found, err := s.core.StatObject(ctx, s.bucket, name, minio.StatObjectOptions{})
	if err == nil && found.Size >= 0 {
		return Attributes{Size: found.Size, Modified: found.LastModified}, nil
	}
	if err != nil && !refusal(minio.ToErrorResponse(err).StatusCode) {
		return Attributes{}, s.s3Error(ctx, err, "stat", name)
	}
	answer, err := s.get(ctx, name, "bytes=0-0")
	if invalidRange(err) {
		return s.whole(ctx, name)
	}
	if err != nil {
		return Attributes{}, s.s3Error(ctx, err, "stat", name)
	}
	defer answer.Close()
	// Read the body to its end, so that the connection can be reused.
	_, err = answer.read(0, min(1, answer.size))
	return Attributes{Size: answer.size, Modified: answer.modified}, s.s3Error(ctx, err, "stat", name)
}

// whole gets an object's attributes with a request for the whole object. It is used after a range request was rejected, usually
// because the object is empty. It does not read the body, so for a non-empty object the connection cannot be reused.
func (s *S3) whole(ctx context.Context, name string) (Attributes, error) {
	answer, err := s.get(ctx, name, "")
	if err != nil {
		return Attributes{}, s.s3Error(ctx, err, "stat", name)
	}
	return Attributes{Size: answer.size, Modified: answer.modified}, s.s3Error(ctx, answer.Close(), "stat", name)
}

// Delete implements Bucket. It returns nil for a missing object, because S3 does not report whether the object existed.
func (s *S3) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	err := s.core.RemoveObject(ctx, s.bucket, name, minio.RemoveObjectOptions{})
	return s.s3Error(ctx, err, "delete", name)
}

// get requests the given byte range, or the whole object if the range is "". It returns the library's errors unconverted.
func (s *S3) get(ctx context.Context, name, wanted string) (objectBody, error) {
	if err := checkName(name); err != nil {
		return objectBody{}, err
	}
	var options minio.GetObjectOptions
	if wanted != "" {
		options.Set("Range", wanted)
	}
	body, found, header, err := s.core.GetObject(ctx, s.bucket, name, options)
	if err != nil {
		return objectBody{}, err
	}
	answer, err := newObjectBody(body, found.Size, header)
	answer.modified = found.LastModified
	return answer, err
}
