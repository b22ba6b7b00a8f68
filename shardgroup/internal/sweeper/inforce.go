package sweeper

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// This file finds the periods and size limits in force: for each tenant, the most cautious ones that any node has
// (invariant most-cautious-node-decides). For example:
//
//	          default   tenant-1   tenant-2
//	node a        31d        90d   100 GiB
//	node b        31d          -   200 GiB
//	node c        14d         7d   100 GiB
//	in force      31d        90d   200 GiB

const (
	// askTimeout is the longest that a hung node delays a sweep, a plan or an approval.
	askTimeout = 2 * time.Second
	// silenceMax is how long a node that does not respond can hold back removals.
	silenceMax = time.Hour
)

// opinion is what another node has responded.
type opinion struct {
	// periods is nil if the node's release does not have the call.
	periods *retention.Periods
	at      time.Time
}

// InForce returns the periods and size limits by which the node's sweeps, plans and approvals remove data. Each of those
// first calls askOthers. InForce makes no call itself.
func (s *Sweeper) InForce() (retention.Periods, error) {
	periods, err := s.Periods()
	if err != nil {
		return periods, fmt.Errorf("%w: retention periods are not known: %w", fault.ErrNotReady, err)
	}
	if err := periods.Validate(); err != nil {
		return periods, fmt.Errorf("retention periods: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.opinions, func(_ string, o opinion) bool { return time.Since(o.at) > silenceMax })
	others, heard := s.others(), 0
	for _, id := range others {
		o, known := s.opinions[id]
		if known {
			heard++
		}
		if o.periods != nil {
			periods = periods.Cautious(*o.periods)
		}
	}
	// With this node, those that it has heard must be a majority.
	if 2*heard < len(others) && time.Since(s.started) < silenceMax {
		return periods, fmt.Errorf("%w: too few other nodes have reported their retention periods; see: skerry doctor", fault.ErrNotReady)
	}
	return periods, nil
}

// others returns the ids of the nodes whose settings count beside this node's.
func (s *Sweeper) others() (ids []string) {
	cluster := s.options.Cluster
	if s.options.Periods != nil || cluster.Map() == nil {
		return nil
	}
	for _, node := range cluster.Map().Proto().GetNodes() {
		if !node.Gone() && node.NodeId != cluster.ID() {
			ids = append(ids, node.NodeId)
		}
	}
	return ids
}

// askOthers renews the other nodes' opinions. A node that is down, or cannot read its overrides, keeps its last one.
func (s *Sweeper) askOthers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for _, id := range s.others() {
		asking.Go(func() {
			if periods, err := s.ask(ctx, id); err == nil || status.Code(err) == codes.Unimplemented {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.opinions[id] = opinion{periods, time.Now()}
			}
		})
	}
	asking.Wait()
}

func (s *Sweeper) ask(ctx context.Context, id string) (*retention.Periods, error) {
	node, err := s.options.Cluster.Peer(id)
	if err != nil {
		return nil, err
	}
	r, err := node.RetentionSettings(ctx, &nodev1.RetentionSettingsRequest{})
	if err != nil {
		return nil, err
	}
	return &retention.Periods{
		Default: time.Duration(r.DefaultPeriod), Overrides: convert[time.Duration](r.Periods), Doubts: r.Doubts,
		DefaultBytes: r.DefaultSizeLimit, Bytes: r.SizeLimits, Patterns: patterns.Among(r.Patterns),
	}, nil
}

// RetentionSettings returns this node's own periods and size limits. If it returned those in force, the nodes would keep a
// long period alive among themselves after the last of them has dropped it.
func (s *Sweeper) RetentionSettings(context.Context, *nodev1.RetentionSettingsRequest) (*nodev1.RetentionSettingsResponse, error) {
	p, err := s.Periods()
	return &nodev1.RetentionSettingsResponse{
		DefaultPeriod: int64(p.Default), Periods: convert[int64](p.Overrides), Doubts: p.Doubts,
		DefaultSizeLimit: p.DefaultBytes, SizeLimits: p.Bytes, Patterns: p.Patterns.Keys,
	}, err
}

func convert[To, From ~int64](periods map[string]From) map[string]To {
	converted := map[string]To{}
	for tenant, period := range periods {
		converted[tenant] = To(period)
	}
	return converted
}
