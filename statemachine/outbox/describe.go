package outbox

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/skerrydb/skerry/statemachine/ordered"
)

// Describe returns readable forms of a row's key and value.
func Describe(key, stored []byte) (keyText, valueText string, err error) {
	if len(key) == 0 {
		return "", "", errRow
	}
	if key[0] == tagOwner {
		shard, tenant, err := decodePairKey(key)
		if err != nil {
			return "", "", err
		}
		keyText = fmt.Sprintf("of tenant %q in stream %d", tenant, shard)
		if len(stored) == bundledPairBytes {
			return keyText, fmt.Sprintf("issued up to %d", binary.BigEndian.Uint64(stored)), nil
		}
		p, err := decodeProgress(stored)
		return keyText, describeProgress(p), err
	}
	shard, rest, err := shardOf(key)
	if err != nil {
		return "", "", err
	}
	switch key[0] {
	case tagBundle:
		return describeBundle(key, stored)
	case tagJobs:
		valueText, err := describeJobList(stored)
		return fmt.Sprintf("jobs of stream %d", shard), valueText, err
	case tagStream:
		s, err := decodeStream(stored)
		return fmt.Sprintf("stream %d", shard),
			fmt.Sprintf("incarnation %d, last transfer %d, %d transfers waiting with %d blocks of %d bytes", s.Incarnation, s.Last, s.Transfers, s.Blocks, s.Bytes), err
	case tagTenant:
		p, err := decodeProgress(stored)
		return fmt.Sprintf("stream %d to tenant %q", shard, rest), describeProgress(p), err
	case tagOrder:
		at, err := decodeOrder(key)
		return fmt.Sprintf("stream %d, transfer %d", shard, at.Number), fmt.Sprintf("to tenant %q", at.Tenant), err
	case tagEntry:
		tenant, number, ok := ordered.Cut(rest)
		if !ok || len(number) != 8 {
			return "", "", errRow
		}
		valueText, err := describeTransfer(stored)
		return fmt.Sprintf("stream %d to tenant %q, transfer %d", shard, tenant, binary.BigEndian.Uint64(number)), valueText, err
	}
	return "", "", errRow
}

func describeTransfer(stored []byte) (string, error) {
	transfer, err := decodeTransfer(stored)
	if err != nil || len(transfer.GetPacked()) == 0 {
		return fmt.Sprint(transfer), err
	}
	blocks, err := Unpack(transfer)
	transfer.Packed = nil
	return fmt.Sprint(transfer, " ", blocks), err
}

func describeProgress(p Progress) string {
	return fmt.Sprintf("issued up to %d, finished up to %d", p.Issued, p.Finished)
}

func describeBundle(key, row []byte) (keyText, valueText string, err error) {
	id, err := decodeBundleID(key)
	if err != nil {
		return "", "", err
	}
	b, err := decodeBundle(id, row)
	if err != nil {
		return "", "", err
	}
	var transfers []string
	for _, t := range b.transfers {
		text, err := describeTransfer(t.encoded)
		if err != nil {
			return "", "", err
		}
		transfers = append(transfers, fmt.Sprintf("to tenant %q: %s", t.tenant, text))
	}
	return fmt.Sprintf("stream %d, transfers %d, bundle %d", id.shard, id.number, id.part), strings.Join(transfers, "; "), nil
}

func describeJobList(row []byte) (string, error) {
	list, err := decodeJobList(row)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	fmt.Fprintf(&text, "finished up to %d", list.settled)
	for _, job := range list.jobs {
		fmt.Fprintf(&text, ", bundles %016b of %d", job.parts, job.number)
	}
	return text.String(), nil
}
