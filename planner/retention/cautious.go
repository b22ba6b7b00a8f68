package retention

import (
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/patterns"
)

// Cautious returns the settings that keep whatever p or q keeps. Each tenant gets the longer of its two periods and the
// higher of its two size limits, and a doubt or a pattern of either side holds.
func (p Periods) Cautious(q Periods) Periods {
	doubts := map[string]string{}
	maps.Copy(doubts, q.Doubts)
	maps.Copy(doubts, p.Doubts)
	return Periods{
		Default: larger(p.Default, q.Default), Overrides: largerOfEach(p.Of, q.Of, p.Overrides, q.Overrides),
		DefaultBytes: larger(p.DefaultBytes, q.DefaultBytes), Bytes: largerOfEach(p.BytesOf, q.BytesOf, p.Bytes, q.Bytes),
		Doubts: doubts, Patterns: patterns.Among(slices.Concat(p.Patterns.Keys, q.Patterns.Keys)),
	}
}

// larger returns the larger of two limits, of which 0 means none.
func larger[Limit time.Duration | uint64](a, b Limit) Limit {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// largerOfEach returns the larger of two limits for each tenant that any of the overrides name.
func largerOfEach[Limit time.Duration | uint64](a, b func(string) Limit, overrides ...map[string]Limit) map[string]Limit {
	limits := map[string]Limit{}
	for _, named := range overrides {
		for tenant := range named {
			limits[tenant] = larger(a(tenant), b(tenant))
		}
	}
	return limits
}
