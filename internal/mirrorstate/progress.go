package mirrorstate

import (
	"bytes"
	"encoding/json"
	"time"
)

// HeadBytes is enough of the object for all fields that precede its long lists.
const HeadBytes = 8 << 10

// FlagBytesMax limits the encoded flags, so that they fit into HeadBytes.
const FlagBytesMax = 4 << 10

// Progress is what a mirror stores about itself for operators.
type Progress struct {
	// Reported is when the mirror stored this, by its own clock.
	Reported         time.Time
	ToSkerry         bool
	Lag              time.Duration
	Added, Forgotten uint64
	// Mirrors before release 0.7.0 store neither Phase nor Flags.
	Phase Phase    `json:",omitempty"`
	Flags []string `json:",omitempty"`
}

// Head holds the fields of the object that nodes read. The mirror's stateRecord explains them.
type Head struct {
	ID        string    `json:"id"`
	Cluster   string    `json:"cluster"`
	ToSkerry  bool      `json:"to_skerry"`
	Holder    string    `json:"holder"`
	Finishing bool      `json:"finishing"`
	Writes    uint64    `json:"writes"`
	Verified  time.Time `json:"verified"`
	Finished  bool      `json:"finished"`
	Progress  Progress  `json:"progress"`
}

// ParseHead decodes the first HeadBytes of the object.
func ParseHead(content []byte) (head Head, err error) {
	for _, long := range []string{`,"witnesses":`, `,"segments":`} {
		if before, _, found := bytes.Cut(content, []byte(long)); found {
			content = append(before, '}')
		}
	}
	err = json.Unmarshal(content, &head)
	return head, err
}
