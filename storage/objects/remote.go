package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"
)

// spanMax caps offsets and lengths. It exceeds any object's size, but every service can still parse it.
const spanMax = 1 << 50

// remote adapts a Service to the Bucket interface. It does not retry; see Retrying.
type remote struct {
	service Service
	about   Description
	page    int
	skew    skew
}

func openRemote(options RemoteOptions) (*remote, error) {
	if strings.ContainsAny(options.Bucket, "/?#") {
		return nil, fmt.Errorf("the bucket's name is %q: want the name alone, not an address or a path", options.Bucket)
	}
	r := &remote{page: cmp.Or(options.PageEntries, pageEntries)}
	service, err := options.Connector.Connect(options.Bucket, Clients{
		Objects: &http.Client{
			Transport:     timeRecorder{&r.skew, newTransport(options.InsecureSkipVerify)},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		Tokens: &http.Client{Transport: timeRecorder{&r.skew, newTransport(false)}, Timeout: tokenTimeout},
	})
	if err != nil {
		return nil, err
	}
	r.service, r.about = service, service.Describe()
	return r, nil
}

func (r *remote) String() string { return r.about.Where }

func (r *remote) Check(ctx context.Context) error { return check(ctx, r) }

// do checks a name, runs an operation on it, and translates its error.
func (r *remote) do(ctx context.Context, doing, name string, operation func() error) error {
	if err := checkName(name); err != nil {
		return err
	}
	if strings.ContainsAny(name, r.about.Reserved) {
		return fmt.Errorf("%w: %q: this store does not allow %s in a name", ErrName, name, r.about.Reserved)
	}
	return r.translate(ctx, operation(), doing, name)
}

func (r *remote) translate(ctx context.Context, err error, doing, name string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrNotFound), errors.Is(err, ErrExists), errors.Is(err, ErrTooLarge):
		return fmt.Errorf("%w: %s", err, name)
	case ctx.Err() != nil && CauseOf(err) == CauseCredentials:
		err = CauseCredentials.Mark(fmt.Errorf("waiting for credentials: %w", context.Cause(ctx)))
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	}
	cause := CauseOf(err)
	if answer, ok := errors.AsType[*Answer](err); ok {
		if known := classify(answer, doing); known != nil {
			return fmt.Errorf("%s: %s %s: %w", r, doing, name, known)
		}
		cause = cmp.Or(answer.Cause, statusCause(answer.Status))
		switch {
		case answer.Status == http.StatusNotImplemented:
			err = fmt.Errorf("%w: %w", ErrUnsupported, err)
		case cause == CauseDenied:
			err = fmt.Errorf("%w: %w", ErrRefused, r.about.Permissions.withPermission(err, doing))
		case refusal(answer.Status) && !answer.Passing && cause != CauseThrottled:
			err = fmt.Errorf("%w: %w", ErrRefused, err)
		}
	}
	return fmt.Errorf("%s: %s: %w", r, strings.TrimSpace(doing+" "+name), r.skew.explain(cause, err))
}

func (r *remote) Put(ctx context.Context, name string, content []byte) error {
	return r.do(ctx, operationPut, name, func() error { return r.service.Write(ctx, name, content, false) })
}

func (r *remote) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	err := r.do(ctx, operationPut, name, func() error { return r.service.Write(ctx, name, content, true) })
	if answer, ok := errors.AsType[*Answer](err); ok {
		return conditionRefused(err, answer.Status)
	}
	return err
}

// conditionRefused converts a permanent failure of a conditional put with status 400 to ErrUnsupported. Stores without conditional puts respond
// that way, with various error codes. If the failure has another cause, the caller's fallback to a plain put reports that cause.
func conditionRefused(err error, status int) error {
	if status == http.StatusBadRequest && errors.Is(err, ErrRefused) && CauseOf(err) != CauseFull {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return err
}

// Delete returns nil for a missing object, because an earlier attempt may have deleted it and lost the response.
func (r *remote) Delete(ctx context.Context, name string) error {
	err := r.do(ctx, operationDelete, name, func() error { return r.service.Remove(ctx, name) })
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

func (r *remote) Attributes(ctx context.Context, name string) (found Attributes, err error) {
	err = r.do(ctx, "stat", name, func() error {
		if found, err = r.service.Stat(ctx, name); err == nil && found.Size < 0 {
			return errNoLength
		}
		return err
	})
	return found, err
}

func (r *remote) Get(ctx context.Context, name string, limit int64) (content []byte, err error) {
	if err := checkLength(limit); err != nil {
		return nil, err
	}
	err = r.do(ctx, operationGet, name, func() error {
		answer, err := r.read(ctx, name, Span{})
		if err != nil {
			return err
		}
		defer answer.Close()
		if answer.size > limit {
			return fmt.Errorf("%w: %d bytes, more than %d", ErrTooLarge, answer.size, limit)
		}
		content, err = answer.read(0, answer.size)
		return err
	})
	return content, err
}

func (r *remote) GetRange(ctx context.Context, name string, offset, length int64) (content []byte, size int64, err error) {
	if err := checkLength(length); err != nil {
		return nil, 0, err
	}
	err = r.do(ctx, "get range of", name, func() error {
		content, size, err = r.getRange(ctx, name, min(offset, spanMax), min(length, spanMax))
		return err
	})
	return content, size, err
}

// getRange reads a range of an object. It may need two requests: one for the object's size, and one for the bytes. If the object is
// replaced between them, the second response does not match the requested range, and the attempt fails.
func (r *remote) getRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	wanted := Span{offset, length}
	if offset < 0 && !r.about.Suffixes {
		found, err := r.service.Stat(ctx, name)
		if err != nil || found.Size == 0 {
			return []byte{}, 0, err
		}
		wanted.Offset = max(0, found.Size+offset)
	}
	answer, err := r.read(ctx, name, wanted)
	if refused, ok := errors.AsType[*Answer](err); ok && refused.Status == http.StatusRequestedRangeNotSatisfiable {
		found, err := r.service.Stat(ctx, name)
		if from, to := bounds(found.Size, offset, length); err == nil && from < to {
			err = errRangeAnswer
		}
		return []byte{}, found.Size, err
	}
	if err != nil {
		return nil, 0, err
	}
	defer answer.Close()
	content, err := answer.read(bounds(answer.size, offset, length))
	return content, answer.size, err
}

func (r *remote) read(ctx context.Context, name string, wanted Span) (objectBody, error) {
	response, err := r.service.Read(ctx, name, wanted)
	if err != nil {
		return objectBody{}, err
	}
	return newObjectBody(response.Body, response.ContentLength, response.Header)
}

func (r *remote) List(ctx context.Context, options ListOptions) iter.Seq2[Entry, error] {
	return listPages(ctx, options, r.listPage)
}

func (r *remote) listPage(ctx context.Context, options ListOptions, token string) ([]Entry, string, error) {
	page, next, err := r.service.Page(ctx, options, token, r.page)
	return page, next, r.translate(ctx, err, operationList, options.Prefix)
}
