package sweeper

import (
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// reportedQuestionsMax limits the requests for approval in one report.
const reportedQuestionsMax = 100

// RetentionReport describes this node's retention periods and the errors in its copy of the overrides file. Each node must report
// these itself, because no other node can read its copy.
func (s *Sweeper) RetentionReport() *nodev1.RetentionReport {
	if s.options.Periods != nil {
		return nil
	}
	report := &nodev1.RetentionReport{
		DefaultPeriod: int64(s.options.Retention.Periods.Default), Questions: s.questions.first(reportedQuestionsMax),
	}
	s.overdue.report(report)
	defaultBytes := s.options.Retention.Periods.DefaultBytes
	report.Digest = defaultBytes
	if s.options.Overrides == nil {
		report.Concerns = new(overrides.Overrides).Concerns(defaultBytes)
		return report
	}
	parsed, err := s.options.Overrides.Now()
	if err != nil {
		report.Stopped, report.FaultCount, report.Faults = true, 1, []string{fault.Reportable(err.Error())}
		return report
	}
	report.Concerns = parsed.Concerns(defaultBytes)
	report.Tenants = uint32(len(parsed.Periods))
	report.Digest += parsed.Digest
	report.UnchangedFor = int64(time.Since(s.options.Overrides.Since()))
	report.FaultCount, report.TenantsInDoubt = uint32(parsed.FaultCount), uint32(len(parsed.Doubts))
	for _, what := range parsed.Faults {
		report.Faults = append(report.Faults, fault.Reportable(what))
	}
	return report
}
