package receive

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

func TestUnknownFieldIsLoggedOnceAndForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		budget := NewBudget(1<<20, zap.New(core))
		c := &call{method: &method{budget: budget, route: metastorev1.IndexService_AddBlock_FullMethodName}, ctx: t.Context()}
		for range 3 {
			c.countUnknown(wirecodec.UnknownField{Message: "BlockMeta", Number: 13})
			time.Sleep(23 * time.Hour)
			if got := budget.Failures().GetUnknownFields(); len(got) != 1 || logs.Len() != 1 {
				t.Fatalf("the report has %v, and the log %d lines", got, logs.Len())
			}
		}
		time.Sleep(2 * time.Hour)
		if got := budget.Failures().GetUnknownFields(); len(got) != 0 {
			t.Errorf("a day after the last request, the report has %v", got)
		}
	})
}
