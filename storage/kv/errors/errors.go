// Package errors defines the errors of the key-value store. Other programs may import this package.
//
// Package kv returns most of them unwrapped, so callers may compare with == as well as with errors.Is. The errors about a
// whole store directory (ErrInUse, ErrForeignDirectory, ErrNewerFormat) are wrapped with the directory's name and a suggested
// fix.
package errors

import "errors"

// Errors from opening a store.
var (
	// ErrDatabaseNotOpen is returned when a database is used before it is opened or after it
	// is closed.
	ErrDatabaseNotOpen = errors.New("database not open")

	// ErrInvalid is returned when a path holds something other than a kv database.
	ErrInvalid = errors.New("invalid database")

	// ErrTimeout is returned when the lock of a database is not free within Options.Timeout.
	ErrTimeout = errors.New("timeout")

	// ErrInvalidMapping exists for programs written for bbolt. It is never returned.
	ErrInvalidMapping = errors.New("database isn't correctly mapped")

	// ErrVersionMismatch exists for programs written for bbolt. It is never returned.
	ErrVersionMismatch = errors.New("version mismatch")

	// ErrChecksum exists for programs written for bbolt. It is never returned.
	ErrChecksum = errors.New("checksum error")

	// ErrInUse is returned when another handle, in this process or another, has the
	// directory open.
	ErrInUse = errors.New("directory is in use by another process")

	// ErrForeignDirectory is returned for a directory that holds unrelated files.
	ErrForeignDirectory = errors.New("directory is not empty and holds no store")

	// ErrNewerFormat is returned for a directory written by a newer version of this program.
	ErrNewerFormat = errors.New("store has a newer format than this binary can read")
)

// Errors from transactions.
var (
	// ErrTxNotWritable is returned when a read-only transaction is asked to write.
	ErrTxNotWritable = errors.New("tx not writable")

	// ErrTxClosed is returned when a transaction is used after it ended.
	ErrTxClosed = errors.New("tx closed")

	// ErrTxTooLarge is returned when one transaction would write more than about 4 GiB.
	ErrTxTooLarge = errors.New("tx too large")

	// ErrDatabaseReadOnly is returned when a write transaction is started on a read-only database.
	ErrDatabaseReadOnly = errors.New("database is in read-only mode")

	// ErrFreePagesNotLoaded exists for programs written for bbolt. It is never returned.
	ErrFreePagesNotLoaded = errors.New("free pages are not pre-loaded")
)

// Errors from operations on buckets and keys.
var (
	// ErrBucketNotFound is returned when a bucket does not exist, or no longer does.
	ErrBucketNotFound = errors.New("bucket not found")

	// ErrBucketExists is returned when a bucket is created a second time.
	ErrBucketExists = errors.New("bucket already exists")

	// ErrBucketNameRequired is returned when a bucket is created without a name.
	ErrBucketNameRequired = errors.New("bucket name required")

	// ErrKeyRequired is returned when an empty key is put.
	ErrKeyRequired = errors.New("key required")

	// ErrKeyTooLarge is returned for a key longer than MaxKeySize.
	ErrKeyTooLarge = errors.New("key too large")

	// ErrValueTooLarge is returned for a value longer than MaxValueSize.
	ErrValueTooLarge = errors.New("value too large")

	// ErrIncompatibleValue is returned when a bucket is used as a key or a key as a bucket.
	ErrIncompatibleValue = errors.New("incompatible value")

	// ErrSameBuckets is returned when a bucket is moved to where it already is.
	ErrSameBuckets = errors.New("the source and target are the same bucket")

	// ErrDifferentDB is returned when a bucket is moved between databases or transactions.
	ErrDifferentDB = errors.New("the source and target buckets are in different databases")
)

// Errors from restoring a stream.
var (
	// ErrCorruptStream is returned, wrapped, when the input of a restore is truncated, corrupt or in another format.
	ErrCorruptStream = errors.New("corrupt stream")
)

// Errors from reads.
var (
	// ErrRead is wrapped in the panic value when a get or a cursor cannot read the underlying store. These methods panic because
	// bbolt's API gives them no error result.
	ErrRead = errors.New("kv: read")
)
