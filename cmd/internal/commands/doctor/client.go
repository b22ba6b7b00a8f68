package doctor

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skerrydb/skerry/cmd/internal/client"
	"github.com/skerrydb/skerry/cmd/internal/commands/cluster"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// doctor gathers findings.
type doctor struct {
	cluster.Asker
	// What a cluster at work shows for moments is looked at again after this time.
	again time.Duration

	status   *adminv1.StatusResponse
	state    cluster.State // empty if it could not be asked for
	findings []*nodev1.Finding
}

// examine fails only if it is interrupted, or if who calls may not know.
func (d *doctor) examine() error {
	status, err := client.Call(d.Context, d.Client, adminv1.NewAdminServiceClient(d.Conn).Status, &adminv1.StatusRequest{})
	if err != nil {
		return d.routerFailed(err)
	}
	d.status = status
	d.state, err = d.askSettled()
	if err != nil {
		d.state = cluster.State{}
		if err := d.directoryFailed(err); err != nil {
			return err
		}
	}
	d.findings = append(d.findings, d.state.GetFindings()...)
	if !d.state.Whole() {
		d.findStoppedGroups()
	}
	d.examineNodes()
	d.examineVersions()
	d.examineRouterPorts()
	if err := d.examineLetters(); err != nil {
		return err
	}
	if err := d.examineTransfers(); err != nil {
		return err
	}
	if err := d.examineCompaction(); err != nil {
		return err
	}
	return d.examineMaps()
}

// looks are how often something is seen before it is told that passes by itself.
const looks = 3

// fleeting findings come with every change of a leader or of members.
var fleeting = []string{"members-unknown", "no-leader"}

// askSettled asks the directory again while it finds what may pass.
func (d *doctor) askSettled() (cluster.State, error) {
	for look := 1; ; look++ {
		state, err := cluster.Ask(d.Context, d.Client, d.Conn)
		passing := func(f *nodev1.Finding) bool { return slices.Contains(fleeting, f.GetCode()) }
		if err != nil || look == looks || !slices.ContainsFunc(state.GetFindings(), passing) {
			return state, err
		}
		if err := d.pause(); err != nil {
			return cluster.State{}, err
		}
	}
}

func (d *doctor) pause() error {
	select {
	case <-d.Context.Done():
		return client.ErrInterrupted
	case <-time.After(d.again):
		return nil
	}
}

// find adds a finding that can be seen from here, unless the directory told it.
func (d *doctor) find(f *nodev1.Finding) {
	for _, known := range d.findings {
		if known.GetCode() == f.GetCode() && known.GetSubject() == f.GetSubject() {
			return
		}
	}
	d.findings = append(d.findings, f)
}

// refused tells a failure that is about who asks, not about the cluster.
func refused(err error) bool {
	var failed *client.Error
	return !errors.As(err, &failed) || failed.Status.Code() == codes.Unauthenticated || failed.Status.Code() == codes.PermissionDenied
}

func (d *doctor) routerFailed(err error) error {
	var failed *client.Error
	if refused(err) || errors.As(err, &failed) && failed.Status.Code() == codes.Unimplemented {
		return err // says nothing about what the router does for clients
	}
	if failed.Unfounded() {
		d.find(&nodev1.Finding{
			Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "no-cluster", Subject: "router " + d.Client.Addr, Cause: failed.Status.Message(),
			Consequence: "nothing can be written or queried",
			Command:     "if there is a cluster, start its nodes; if not, create one, once, with the -node.address of its first nodes: skerry init -nodes HOST:PORT,...",
		})
		return nil
	}
	finding := &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "router-unreachable", Subject: "router " + d.Client.Addr, Cause: failed.Short(),
		Consequence: "who uses this router can neither write nor query; other routers may work",
		Command:     "see whether it runs and what it logs; ask another one with -addr, or a node",
	}
	if remedy := client.OtherProtocol(failed.Status.Message()); remedy != "" && failed.Unreachable() {
		finding.Consequence, finding.Command = "nothing can be told about the cluster: this is about how doctor asks", remedy
	}
	d.find(finding)
	return nil
}

func (d *doctor) directoryFailed(err error) error {
	if refused(err) {
		return err
	}
	var failed *client.Error
	errors.As(err, &failed)
	if failed.Status.Code() == codes.Unimplemented {
		d.find(&nodev1.Finding{
			Severity: nodev1.Finding_SEVERITY_WARNING, Code: "router-old", Subject: "router " + d.Client.Addr, Cause: failed.Short(),
			Consequence: "what the directory knows is not shown", Command: "upgrade the router, or ask another one with -addr",
		})
		return nil
	}
	d.find(&nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "directory-unavailable", Subject: "group 1", Cause: failed.Short(),
		Consequence: "reads and writes go on, but nothing is repaired, split or changed, and no node can join",
		Command:     "start the nodes that have replicas of group 1; see: skerry status",
	})
	d.examineLeaders()
	return nil
}

// examineLeaders looks for groups that nobody leads, as far as the router's own
// questions tell: the directory does it better.
func (d *doctor) examineLeaders() {
	leads := map[uint64]bool{}
	for _, node := range d.status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			if replica.GetLeaderReplicaId() != 0 && replica.GetLeaderReplicaId() == replica.GetReplicaId() {
				leads[replica.GetGroupId()] = true
			}
		}
	}
	for _, group := range d.status.GetMap().GetGroups() {
		// The directory has a finding of its own.
		if id := group.GetGroupId(); id > 1 && !leads[id] {
			d.find(&nodev1.Finding{
				Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "no-leader", Subject: fmt.Sprintf("group %d", id),
				Cause: "no node that answers leads it", Consequence: "its part of the data can be neither written nor queried",
				Command: "start the nodes that have replicas of it; see: skerry status",
			})
		}
	}
}

func (d *doctor) examineNodes() {
	for _, node := range d.status.GetNodes() {
		if node.GetError() == "" || d.gone(node.GetNodeId()) {
			continue
		}
		known := slices.IndexFunc(d.findings, func(f *nodev1.Finding) bool { return strings.Contains(f.GetSubject(), node.GetNodeId()) })
		if live := d.state.Live(node.GetNodeId()); known >= 0 && !live.GetAlive() {
			// Why it is silent, if it runs.
			if f := d.findings[known]; strings.Contains(node.GetError(), "certificate") && f.GetCode() == "node-silent" {
				f.Cause += "; the router cannot call it: " + node.GetError()
			}
			continue
		}
		finding := &nodev1.Finding{
			Severity: nodev1.Finding_SEVERITY_WARNING, Code: "node-unreachable", Subject: "node " + node.GetNodeId(), Cause: node.GetError(),
			Consequence: "groups have a replica less, or, if it is the last of a majority, do not work",
			Command:     "see whether it runs, and whether the router can reach its address; see: skerry nodes",
		}
		if live := d.state.Live(node.GetNodeId()); live.GetAlive() {
			// It may have ended since: the directory takes seconds to notice.
			finding.Consequence = fmt.Sprintf("it was alive %s ago: if it still is, this router does not reach it, and calls that need it fail here",
				time.Duration(live.GetSilentFor()).Round(100*time.Millisecond))
		}
		d.find(finding)
	}
}

// gone tells a node that was removed, or is given up: it may well be switched off.
func (d *doctor) gone(id string) bool {
	known := slices.Concat(d.status.GetMap().GetNodes(), d.state.GetMap().GetNodes())
	return slices.ContainsFunc(known, func(n *clusterv1.Node) bool { return n.GetNodeId() == id && n.Gone() })
}

// examineVersions compares the router with the nodes; these the directory
// compares with each other.
func (d *doctor) examineVersions() {
	router, versions := d.status.GetVersion(), map[string]bool{}
	for _, node := range cluster.Present(cluster.State{ClusterStateResponse: &nodev1.ClusterStateResponse{Map: d.status.GetMap()}}) {
		if version := node.GetVersion(); version != "" {
			versions[version] = true
		}
	}
	if router == "" || len(versions) == 0 || versions[router] {
		return
	}
	d.find(&nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_INFO, Code: "mixed-versions", Subject: "router " + d.Client.Addr,
		Cause:       fmt.Sprintf("it runs %s, the nodes %s", router, strings.Join(slices.Sorted(maps.Keys(versions)), ", ")),
		Consequence: "what is new is not used until all run one release", Command: "finish the upgrade; see: skerry upgrade status",
	})
}

// examineMaps tells copies of the map that stay behind: nodes report theirs each second.
func (d *doctor) examineMaps() error {
	want := d.state.GetMap().GetCluster().GetMapVersion()
	late := d.behind(d.status, d.state, want)
	for look := 1; look < looks && len(late) > 0; look++ {
		if err := d.pause(); err != nil {
			return err
		}
		status, err := client.Call(d.Context, d.Client, adminv1.NewAdminServiceClient(d.Conn).Status, &adminv1.StatusRequest{})
		if err != nil {
			return nil // was well a moment ago
		}
		state, err := cluster.Ask(d.Context, d.Client, d.Conn)
		if err != nil {
			return nil
		}
		late = d.behind(status, state, want)
	}
	for _, who := range late {
		subject := who.subject
		if subject == "" {
			subject = "router " + d.Client.Addr
		}
		d.find(&nodev1.Finding{
			Severity: nodev1.Finding_SEVERITY_WARNING, Code: "map-behind", Subject: subject,
			Cause:       fmt.Sprintf("its copy of the map has version %d, %d was current %s ago", who.version, want, (looks-1)*d.again),
			Consequence: "calls take longer: groups correct who comes with an old map",
			Command:     "see whether it reaches the nodes that hold the directory, and what it logs",
		})
	}
	return nil
}

type copyOfMap struct {
	subject string // empty: the router
	version uint64
}

func (d *doctor) behind(status *adminv1.StatusResponse, state cluster.State, want uint64) []copyOfMap {
	var found []copyOfMap
	if version := status.GetMap().GetCluster().GetMapVersion(); version < want {
		found = append(found, copyOfMap{"", version})
	}
	for _, live := range state.GetNodes() {
		version := live.GetReport().GetMapVersion()
		if live.GetAlive() && live.GetReport() != nil && version < want && !d.gone(live.GetNodeId()) {
			found = append(found, copyOfMap{"node " + live.GetNodeId(), version})
		}
	}
	return found
}
