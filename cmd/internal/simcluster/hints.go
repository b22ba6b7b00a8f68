package simcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// RuleHinted is the reason to send a hint. The other rules say that a hint loses nothing.
const RuleHinted Rule = "a hint leaves out the blocks without the service"

// queryService sends the request of Pyroscope 2.5 for one service of a tenant.
func (s *simulation) queryService(ctx context.Context, c *cluster, t *tenant) error {
	call, all, service := time.Now(), s.everything(t), fmt.Sprint("service-", rand.N(services))
	request := selector.FrontendRequest(all.TenantId, all.StartTime, all.EndTime, service)
	var trailer metadata.MD
	response, err := c.query.QueryMetadata(ctx, request, grpc.Trailer(&trailer))
	if err == nil {
		s.model.judgeService(t, service, call, response.GetBlocks(), trailer)
	}
	return err
}

// judgeService is like judgeBlocks, for the profiles of one service.
func (m *model) judgeService(
	t *tenant, service string, call time.Time, blocks []*metastorev1.BlockMeta, trailer metadata.MD,
) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.incomplete(call) {
		return
	}
	isOther := func(d *datum) bool { return d.tenant != t || d.service != service }
	in := make([]*object, len(t.data))
	for _, block := range blocks {
		o := m.objects[objectOf(block)]
		if len(o.data[t.name+"/"+service]) == 0 {
			m.violate(RuleHinted, fmt.Sprintf("a query of %s of %s finds %s", service, t.name, o.name), t, o)
		}
		for _, d := range slices.DeleteFunc(o.data.read(block), isOther) {
			if first := in[d.Serial]; first != nil && !d.mayCountTwice(first, o) {
				detail := fmt.Sprintf("with a hint, %s is in %s and in %s", d, first.name, o.name)
				m.violate(RuleOnce, detail, t, d.objects...)
			}
			in[d.Serial] = o
		}
	}
	for _, d := range t.data {
		switch {
		case isOther(d):
		case in[d.Serial] != nil:
			if m.expect(d, call) == absent {
				detail := fmt.Sprintf("with a hint, %s is back, in %s", d, in[d.Serial].name)
				m.violate(RuleRemoved, detail, t, d.objects...)
			}
		case d.other != nil && (in[d.other.Serial] != nil || m.mayBeLeftOut(d.other, call, trailer)):
		case m.expect(d, call) == present && !m.mayBeLeftOut(d, call, trailer):
			m.violate(RuleKept, fmt.Sprintf("with a hint, %s is missing", d), t, d.objects...)
		}
	}
}
