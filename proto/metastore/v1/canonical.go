package metastorev1

import "google.golang.org/protobuf/proto"

// Canonical returns a copy whose string table has only the strings in use, in the order of their first use.
func (b *BlockMeta) Canonical() *BlockMeta {
	out := proto.CloneOf(b)
	out.StringTable = []string{""}
	refs := map[string]int32{"": 0}
	renumber := func(ref *int32) {
		text := b.StringAt(*ref)
		if _, known := refs[text]; !known {
			refs[text] = int32(len(out.StringTable))
			out.StringTable = append(out.StringTable, text)
		}
		*ref = refs[text]
	}
	renumber(&out.Tenant)
	renumber(&out.CreatedBy)
	for _, dataset := range out.Datasets {
		renumber(&dataset.Tenant)
		renumber(&dataset.Name)
		// Each label set is a count of name-value pairs, followed by the string table indexes of those names and values.
		left := 0
		for i, value := range dataset.Labels {
			if left <= 0 {
				left = 2 * int(value)
				continue
			}
			renumber(&dataset.Labels[i])
			left--
		}
	}
	return out
}
