package generate

// Shape selects the statistical distribution of the generated blocks.
type Shape string

const (
	// Standard blocks are uniform: segments of 1.6 KB with 10 datasets of 8 tenants. Use this shape to compare versions.
	Standard Shape = "standard"
	// Real blocks follow the distributions of a capture from a real Pyroscope, which had ingested 17,602 profiles of Go programs. The
	// capture has 2,647 segments, 662 blocks of level 1 and 60 of level 2.
	//
	// The distributions cover datasets and tenants per block, profile types, time ranges, sizes, string order and index datasets. The
	// capture had only 5 tenants and 17 services. So these values are assumptions: the Zipf exponents, the span of 30 days, and the
	// fractions of late and unsymbolized blocks.
	Real Shape = "real"
	// Dense is a running deployment of 36 busy tenants, with 7 days of compacted blocks: 83 a day for each tenant and shard.
	Dense Shape = "dense"
	// Sparse is a running deployment of 200 quiet tenants, with 28 days of compacted blocks: 15 a day for each tenant and shard.
	Sparse Shape = "sparse"
	// Large is a running deployment of 2,000 tenants of uneven size in 32 shards, with 30 days of merged blocks. A tenant has ten
	// services on average, and each sends every 15 s, so a segment has 21 of them. With fewer shards it has fewer tenants.
	Large Shape = "large"
)

// Label names and values that Pyroscope uses.
const (
	LabelService      = "service_name"
	LabelType         = "__profile_type__"
	LabelUnsymbolized = "__unsymbolized__"
	LabelIndex        = "__tenant_dataset__"
	ValueIndex        = "dataset_tsdb_index"
)

// ProfileTypes are the profile types of a Go program: two for CPU, four for the heap, and one for goroutines.
var ProfileTypes = [7]string{
	"process_cpu:cpu:nanoseconds:cpu:nanoseconds", "process_cpu:samples:count:cpu:nanoseconds",
	"memory:alloc_objects:count:space:bytes", "memory:alloc_space:bytes:space:bytes",
	"memory:inuse_objects:count:space:bytes", "memory:inuse_space:bytes:space:bytes",
	"goroutine:goroutine:count:goroutine:count",
}

// profiles describes a dataset's content: a range of ProfileTypes, and the dataset's size in bytes.
type profiles struct {
	first, last int
	size        uint64
}

// form holds the parameters of a Shape.
type form struct {
	tenants, shards, services int
	tenantSkew, serviceSkew   float64
	days                      float64
	// Only a deployment sets these fields: the number of shards of each tenant, and the blocks of level 3 per day, tenant and shard.
	tenantShards int
	blocksPerDay float64
	// serviceFormat is the format string for service names. It takes two arguments: a word from the variable trades, and a number.
	serviceFormat string
	// inTurn, if set, assigns consecutive services to the datasets of a block, so that no service occurs twice in the block.
	inTurn bool
	// levels holds the relative frequencies of blocks of levels 0, 1 and 2.
	levels []float64
	// These fields hold probability weights, in which element n is the weight of the count n+1. The first field is for the number of
	// datasets in a block, by level. The second is for the number of tenants in a segment.
	datasets [3][]float64
	members  []float64
	// profiles lists the possible contents of a dataset, by level. All are equally likely.
	profiles [3][]profiles
	// span is the distribution of a block's time range in milliseconds, by level.
	span [3]spread
	// index, if set, adds an index dataset after each tenant's datasets.
	index bool
	// One block in every lateEach holds profiles that arrived late, by up to lateMax.
	lateEach uint64
	// One dataset in every unsymbolizedEach has profiles without symbols.
	unsymbolizedEach uint64
}

var all = len(ProfileTypes)

func fixed(n int) []float64 {
	weights := make([]float64, n)
	weights[n-1] = 1
	return weights
}

func (s Shape) form() (form, bool) {
	switch s {
	case Standard:
		return form{
			days: 7, tenants: 20, shards: 16, services: 10, serviceFormat: "shop-production-europe/%s-service-%02d", inTurn: true, levels: fixed(1),
			datasets: [3][]float64{fixed(10)}, members: fixed(8),
			profiles: [3][]profiles{{{0, all, 8_000}}}, span: [3]spread{{272, 272}},
			lateEach: 100, unsymbolizedEach: 2_000,
		}, true
	case Real:
		return form{
			days: 30, tenants: 100, shards: 16, services: 40, tenantSkew: 1.1, serviceSkew: 0.8, serviceFormat: "%s-%02d",
			levels: []float64{2647, 662, 60},
			datasets: [3][]float64{
				{428, 127, 153, 414, 486, 317, 287, 116, 57, 262}, {165, 1, 1, 330, 0, 0, 165}, {15, 0, 0, 30, 0, 0, 15},
			},
			members: []float64{741, 1852, 54},
			profiles: [3][]profiles{
				{{6, 7, 8_340}, {0, 2, 17_419}, {2, 6, 20_567}}, {{0, all, 32_444}}, {{0, all, 43_731}},
			},
			span: [3]spread{
				{0, 0, 10, 170, 272, 345, 415, 465, 501}, {1_521, 6_303, 6_897, 7_415, 7_931}, {90_156, 96_274, 96_906, 97_430, 97_931},
			},
			index: true, lateEach: 50, unsymbolizedEach: 5_000,
		}, true
	case Dense:
		return deploymentForm(36, 7, 83), true
	case Sparse:
		return deploymentForm(200, 28, 15), true
	case Large:
		f := deploymentForm(2000, 30, 4)
		f.shards = 32
		return f, true
	}
	return form{days: 7}, false
}
