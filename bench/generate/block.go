package generate

import (
	"fmt"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/synthetic"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// indexDatasetBytes is the size of a tenant's index dataset, as captured from a real Pyroscope.
const indexDatasetBytes = 1_200

var writerNames = func() (names [writers]string) {
	for n := range names {
		names[n] = fmt.Sprintf("pyroscope-segment-writer-%d", n)
	}
	return names
}()

// Block generates block number i. The block is valid, and the caller owns it. Its string table is ordered by first use, as in the
// blocks of real writers, so a server returns exactly the bytes that were added.
func (g *Generator) Block(i uint64) *metastorev1.BlockMeta {
	p := g.plan(i)
	return g.block(&p)
}

// Shard returns the shard of block number i.
func (g *Generator) Shard(i uint64) uint32 { return g.plan(i).shard }

// ID returns the ID of block number i.
func (g *Generator) ID(i uint64) string {
	p := g.plan(i)
	return p.ulid()
}

func (p *plan) ulid() string {
	var id ulid.ULID
	if err := id.SetTime(uint64(p.at)); err != nil {
		panic(err) // cannot happen: the settings were validated
	}
	copy(id[6:], p.id[:])
	return synthetic.Mark(id).String()
}

func (g *Generator) block(p *plan) *metastorev1.BlockMeta {
	w := &writing{
		g: g, p: p,
		block: &metastorev1.BlockMeta{
			FormatVersion: 1, Id: p.ulid(), Shard: p.shard, CompactionLevel: p.level, MinTime: p.min, MaxTime: p.max,
			StringTable: make([]string, 1, 32), Datasets: make([]*metastorev1.Dataset, 0, len(p.datasets)+len(g.form.members)),
		},
	}
	if p.level > 0 {
		w.block.Tenant = w.ref(g.names[p.datasets[0].tenant])
	} else {
		w.block.CreatedBy = w.ref(writerNames[p.writer])
	}
	for k := range p.datasets {
		w.dataset(&p.datasets[k])
		if last := k+1 == len(p.datasets) || p.datasets[k+1].tenant != p.datasets[k].tenant; last && g.form.index {
			w.index(p.datasets[k].tenant)
		}
	}
	w.block.MetadataOffset = w.offset
	w.block.Size = w.offset + synthetic.FooterBytes
	return w.block
}

// writing is a block under construction.
type writing struct {
	g      *Generator
	p      *plan
	block  *metastorev1.BlockMeta
	offset uint64
	types  [len(ProfileTypes)]int32 // string references of the profile types; 0 until first used
}

// ref returns the index of a string in the string table, and appends the string if it is new. Tables are short, so a linear search is
// enough.
func (w *writing) ref(text string) int32 {
	for at := len(w.block.StringTable) - 1; at > 0; at-- {
		if w.block.StringTable[at] == text {
			return int32(at)
		}
	}
	w.block.StringTable = append(w.block.StringTable, text)
	return int32(len(w.block.StringTable) - 1)
}

func (w *writing) dataset(from *planned) {
	tenant, service := w.ref(w.g.names[from.tenant]), w.ref(w.g.services[from.service])
	name := w.ref(LabelService)
	labels := make([]int32, 0, 5*(len(w.types)+1))
	var version string
	if releases := int64(w.g.settings.Releases); releases > 0 && w.p.level == 3 {
		version = fmt.Sprintf("v%d.%d", from.service, (w.p.at-w.g.Begin())*releases/(24*3600*1000))
	}
	for k := from.profiles.first; k < from.profiles.last; k++ {
		kind := w.ref(LabelType)
		if w.types[k] == 0 {
			w.types[k] = w.ref(ProfileTypes[k])
		}
		if version == "" {
			labels = append(labels, 2, name, service, kind, w.types[k])
		} else {
			labels = append(labels, 3, name, service, kind, w.types[k], w.ref("version"), w.ref(version))
		}
	}
	if from.unsymbolized {
		labels = append(labels, 2, name, service, w.ref(LabelUnsymbolized), w.ref("true"))
	}
	w.block.Datasets = append(w.block.Datasets, &metastorev1.Dataset{
		Tenant: tenant, Name: service, MinTime: from.min, MaxTime: from.max, Size: from.size, Labels: labels,
		TableOfContents: synthetic.Sections(w.offset, from.size),
	})
	w.offset += from.size
}

func (w *writing) index(tenant int) {
	d := &metastorev1.Dataset{
		Tenant: w.ref(w.g.names[tenant]), MinTime: w.p.min, MaxTime: w.p.max, Size: indexDatasetBytes, Format: 1,
		TableOfContents: []uint64{w.offset},
	}
	name := w.ref(LabelIndex)
	d.Labels = []int32{1, name, w.ref(ValueIndex)}
	w.block.Datasets = append(w.block.Datasets, d)
	w.offset += indexDatasetBytes
}
