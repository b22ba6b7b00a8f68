package metastorev1

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/oklog/ulid/v2"
)

// MaxTenantBytes bounds tenant names. Pyroscope's limit at ingest is 150.
const MaxTenantBytes = 4 << 10

// MaxBlockBytes limits the encoded metadata of one block, which must fit into a Raft entry. A typical block has about 1 KiB.
const MaxBlockBytes = 16 << 20

// These limits keep the memory cost of one block reasonable. They are far above what segments hold in large deployments.
const (
	MaxDatasets    = 1 << 16
	MaxStrings     = 1 << 17
	MaxStringBytes = 1 << 16
	// MaxLabelNumbers limits the total length of the label lists of all datasets.
	MaxLabelNumbers = 1 << 20
)

// ErrInvalidBlock is wrapped by every error of ValidateBlock and CheckLimits.
var ErrInvalidBlock = errors.New("invalid block metadata")

// ErrInvalidID is wrapped by every error of ParseID.
var ErrInvalidID = errors.New("invalid block id")

// ParseID parses a block id strictly: 26 characters of upper-case Crockford
// base32 that fit 128 bits.
func ParseID(id string) (ulid.ULID, error) {
	parsed, err := ulid.ParseStrict(id)
	if err != nil {
		return ulid.ULID{}, fmt.Errorf("%w %.64q: %w", ErrInvalidID, id, err)
	}
	var canonical [ulid.EncodedSize]byte
	if err := parsed.MarshalTextTo(canonical[:]); err != nil || string(canonical[:]) != id {
		return ulid.ULID{}, fmt.Errorf("%w %.64q: not in canonical form", ErrInvalidID, id)
	}
	return parsed, nil
}

// ValidateBlock rejects metadata that would break readers and that no correct producer emits: a malformed id, references outside the
// string table, malformed label lists, invalid UTF-8, and tenant names longer than MaxTenantBytes. It accepts everything else,
// including blocks without datasets or strings, implausible times and any level.
func ValidateBlock(block *BlockMeta) error {
	if block == nil {
		return fmt.Errorf("%w: no block", ErrInvalidBlock)
	}
	if _, err := ParseID(block.GetId()); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidBlock, err)
	}
	if err := validateStrings(block.GetStringTable()); err != nil {
		return fmt.Errorf("%w: block %s: %w", ErrInvalidBlock, block.GetId(), err)
	}
	if err := CheckRefs(block, len(block.GetStringTable())); err != nil {
		return fmt.Errorf("%w: block %s: %w", ErrInvalidBlock, block.GetId(), err)
	}
	return validateTenants(block)
}

func validateStrings(table []string) error {
	if len(table) > 0 && table[0] != "" {
		return fmt.Errorf("string_table[0] is %.64q, must be empty", table[0])
	}
	for i, s := range table {
		if !utf8.ValidString(s) {
			return fmt.Errorf("string_table[%d] is not UTF-8", i)
		}
	}
	return nil
}

// validateTenants limits the length of tenant names, because they become parts of storage keys.
func validateTenants(block *BlockMeta) error {
	check := func(tenant string) error {
		if len(tenant) > MaxTenantBytes {
			return fmt.Errorf("%w: block %s: tenant %.64q… has %d bytes, at most %d are allowed", ErrInvalidBlock, block.GetId(), tenant, len(tenant), MaxTenantBytes)
		}
		return nil
	}
	if err := check(block.TenantName()); err != nil {
		return err
	}
	for _, dataset := range block.GetDatasets() {
		if err := check(block.StringAt(dataset.GetTenant())); err != nil {
			return err
		}
	}
	return nil
}

// CheckRefs checks that all string references of a block are valid indexes into a string table of the given length. It also checks
// that no label list ends in the middle of a label set.
func CheckRefs(block *BlockMeta, strings int) error {
	if err := validateRef("tenant", block.GetTenant(), strings); err != nil {
		return err
	}
	if err := validateRef("created_by", block.GetCreatedBy(), strings); err != nil {
		return err
	}
	for i, dataset := range block.GetDatasets() {
		if err := validateDataset(dataset, strings); err != nil {
			return fmt.Errorf("dataset %d: %w", i, err)
		}
	}
	return nil
}

func validateDataset(dataset *Dataset, strings int) error {
	if dataset == nil {
		return errors.New("missing")
	}
	if err := validateRef("tenant", dataset.GetTenant(), strings); err != nil {
		return err
	}
	if err := validateRef("name", dataset.GetName(), strings); err != nil {
		return err
	}
	for rest := dataset.GetLabels(); len(rest) > 0; {
		// Compare in 64 bits, so that a count near 2^31 does not overflow.
		pairs, refs := rest[0], rest[1:]
		if pairs < 0 || 2*int64(pairs) > int64(len(refs)) {
			return fmt.Errorf("labels: a label set declares %d name-value pairs, but %d string references follow", pairs, len(refs))
		}
		for _, ref := range refs[:2*pairs] {
			if !validRef(ref, strings) {
				return validateRef("labels", ref, strings)
			}
		}
		rest = refs[2*pairs:]
	}
	return nil
}

// validRef reports whether a string reference is valid. 0 stands for "", and is valid even if the table is empty.
func validRef(ref int32, strings int) bool { return ref == 0 || ref > 0 && int(ref) < strings }

func validateRef(field string, ref int32, strings int) error {
	if validRef(ref, strings) {
		return nil
	}
	return fmt.Errorf("%s refers to string %d, but the string table has %d entries", field, ref, strings)
}

// CheckLimits rejects blocks that exceed a size limit. It runs only before a block is proposed to Raft, and not when the Raft entry is
// applied, so the limits may change between releases without making replicas diverge. In contrast, ValidateBlock also runs when the
// entry is applied, so the set of blocks that it accepts must never change.
func CheckLimits(block *BlockMeta) error {
	refuse := func(what string, got, limit int) error {
		return fmt.Errorf("%w: block %s: %s: %d, at most %d are allowed", ErrInvalidBlock, block.GetId(), what, got, limit)
	}
	if size := block.SizeVT(); size > MaxBlockBytes {
		return refuse("bytes of metadata", size, MaxBlockBytes)
	}
	if n := len(block.GetDatasets()); n > MaxDatasets {
		return refuse("datasets", n, MaxDatasets)
	}
	if n := len(block.GetStringTable()); n > MaxStrings {
		return refuse("strings", n, MaxStrings)
	}
	for _, s := range block.GetStringTable() {
		if len(s) > MaxStringBytes {
			return refuse("bytes of a string", len(s), MaxStringBytes)
		}
	}
	numbers := 0
	for _, dataset := range block.GetDatasets() {
		numbers += len(dataset.GetLabels())
	}
	if numbers > MaxLabelNumbers {
		return refuse("label numbers", numbers, MaxLabelNumbers)
	}
	return nil
}

// TenantName returns the block's tenant. It returns "" for segments and for an invalid string reference.
func (b *BlockMeta) TenantName() string { return b.StringAt(b.GetTenant()) }

// StringAt returns an entry of the string table, or "" if the reference is out of range.
func (b *BlockMeta) StringAt(ref int32) string {
	if ref <= 0 || int(ref) >= len(b.GetStringTable()) {
		return ""
	}
	return b.StringTable[ref]
}
