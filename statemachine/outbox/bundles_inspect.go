package outbox

import (
	"fmt"
	"strings"
)

func (c *checker) jobList(k, stored []byte) error {
	shard, _, err := shardOf(k)
	if err != nil {
		return err
	}
	list, err := decodeJobList(nil, stored)
	if err != nil {
		return err
	}
	c.lists[shard] = list
	for _, job := range list.jobs {
		for part := range uint8(parts) {
			if list.has(job.number, part) {
				c.listed[bundleID{job.number, shard, part}] = true
			}
		}
	}
	return nil
}

func (c *checker) bundle(k, stored []byte) error {
	id, err := decodeBundleID(k)
	if err != nil {
		return err
	}
	if !c.listed[id] {
		c.fault("bundles", "bundle %d of job %d of stream %d is not in the job list", id.part, id.number, id.shard)
	}
	delete(c.listed, id)
	b, err := decodeBundle(id, stored)
	if err != nil {
		return err
	}
	for i, t := range b.transfers {
		if partOf(t.tenant) != id.part || i > 0 && b.transfers[i-1].tenant >= t.tenant {
			c.fault("bundles", "transfer %d of stream %d to tenant %q is in the wrong bundle, or out of order", id.number, id.shard, t.tenant)
		}
		transfer, err := decodeTransfer(t.encoded)
		if err == nil {
			err = c.transfer(id.shard, t.tenant, id.number, transfer)
		}
		if err != nil {
			return err
		}
	}
	return nil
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

func describeJobList(key, row []byte) (keyText, valueText string, err error) {
	shard, _, keyErr := shardOf(key)
	list, err := decodeJobList(nil, row)
	if err != nil {
		return "", "", err
	}
	var text strings.Builder
	fmt.Fprintf(&text, "finished up to %d", list.settled)
	for _, job := range list.jobs {
		fmt.Fprintf(&text, ", bundles %016b of %d", job.parts, job.number)
	}
	return fmt.Sprintf("jobs of stream %d", shard), text.String(), keyErr
}
