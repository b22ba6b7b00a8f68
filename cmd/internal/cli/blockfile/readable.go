package blockfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skerrydb/skerry/cmd/internal/cli/blockview"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Readable is the JSON form of a block: readable fields, plus the encoded metadata that is needed to add the block again.
type Readable struct {
	blockview.Block
	// Metadata is the block, encoded as protobuf.
	Metadata []byte `json:"metadata"`
}

// ReadableList is the JSON document that skerry block get writes. Blocks accepts it as input.
type ReadableList struct {
	Blocks []Readable `json:"blocks"`
}

// NewReadableList converts blocks to a ReadableList.
func NewReadableList(blocks []*metastorev1.BlockMeta) (ReadableList, error) {
	list := ReadableList{Blocks: make([]Readable, 0, len(blocks))}
	for _, block := range blocks {
		metadata, err := block.MarshalVT()
		if err != nil {
			return ReadableList{}, err
		}
		list.Blocks = append(list.Blocks, Readable{blockview.New(block), metadata})
	}
	return list, nil
}

// block decodes the Metadata field. It fails if the readable fields were edited, because such edits would be silently ignored.
func (r Readable) block() (*metastorev1.BlockMeta, error) {
	if len(r.Metadata) == 0 {
		return nil, errors.New("the block has no metadata field, so it cannot be added: use the output of skerry block get")
	}
	block, err := decode(r.Metadata)
	if err != nil {
		return nil, err
	}
	if !reflect.DeepEqual(blockview.New(block), r.Block) {
		return nil, errors.New("the block was edited, but the edits would be ignored, because only its metadata field is read: " +
			"use the unchanged output of skerry block get")
	}
	return block, nil
}

// decodeJSON returns the blocks of a JSON object, which is either a single block or a ReadableList.
func decodeJSON(object json.RawMessage) ([]*metastorev1.BlockMeta, error) {
	block := new(metastorev1.BlockMeta)
	fault := protojson.Unmarshal(object, block)
	if fault == nil {
		return []*metastorev1.BlockMeta{block}, nil
	}
	var list ReadableList
	if err := json.Unmarshal(object, &list); err != nil || list.Blocks == nil {
		return nil, fault
	}
	blocks := make([]*metastorev1.BlockMeta, len(list.Blocks))
	for i, readable := range list.Blocks {
		var err error
		if blocks[i], err = readable.block(); err != nil {
			return nil, fmt.Errorf("block %.64q %w", readable.ID, err)
		}
	}
	return blocks, nil
}
