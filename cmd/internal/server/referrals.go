package server

import (
	"context"
	"math/rand/v2"
	"net"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// routerMap returns the map that the router uses; nil if it has none.
func (s *server) routerMap() *clusterv1.RangeMap {
	if m := s.router.Maps().Map(); m != nil {
		return m.Proto()
	}
	return nil
}

func (s *server) processIdentity() signpost.Identity {
	if s.node != nil {
		return signpost.Identity{Cluster: s.node.ClusterID(), Process: s.processID}
	}
	return signpost.Identity{Cluster: s.routerMap().GetCluster().GetClusterId(), Process: s.processID}
}

// whereIsAdmin returns the referral for an admin call that arrived on a port without the admin API.
func (s *server) whereIsAdmin(ctx context.Context) (signpost.Referral, error) {
	if s.ports.admin != nil {
		return signpost.Referral{From: s.processIdentity(), Addresses: signpost.AddressesOf(ctx, s.ports.admin.Addr(), s.adminAdvertised())}, nil
	}
	if s.node == nil {
		// An unready router must not refer to a node, because the node would report a healthy cluster and hide the router's problem.
		if err := s.ready(); err != nil {
			return signpost.Referral{}, status.Error(codes.Unavailable, err.Error())
		}
	}
	return s.whereIsNode(ctx)
}

// adminAdvertised returns the admin port on the node's advertised host, or "" if the admin port does not listen on that interface.
func (s *server) adminAdvertised() string {
	if s.ports.node == nil {
		return ""
	}
	host, _, _ := net.SplitHostPort(s.ports.nodeAdvertised)
	nodeIP, _, _ := net.SplitHostPort(s.ports.node.Addr().String())
	adminIP, port, _ := net.SplitHostPort(s.ports.admin.Addr().String())
	if adminIP != nodeIP && !net.ParseIP(adminIP).IsUnspecified() {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// whereIsNode returns the referral for a node call that arrived on a port without the node API.
func (s *server) whereIsNode(ctx context.Context) (signpost.Referral, error) {
	referral := signpost.Referral{From: s.processIdentity(), ToNodes: s.node == nil}
	if s.node != nil {
		referral.Addresses = signpost.AddressesOf(ctx, s.ports.node.Addr(), s.ports.nodeAdvertised)
		return referral, nil
	}
	var nodes []string
	for _, node := range s.routerMap().GetNodes() {
		if !node.Gone() {
			nodes = append(nodes, node.GetApiAddress())
		}
	}
	// A referral lists only some nodes of a large cluster. Shuffle, so that a retry gets different ones.
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	referral.Addresses = nodes
	if len(nodes) == 0 {
		referral.Addresses = s.settings.Join
	}
	return referral, nil
}
