package receive

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/skerrydb/skerry/internal/reasons"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file tells the clients apart: whose calls fail, and whether a rejected connection is a stranger's.

const (
	// clientsMax limits the pairs of client and method that are remembered, and the outcomes that are counted by client in
	// one second. A report names at most clientsShown clients.
	clientsMax, clientsShown = 4096, 20
	// A client is known for knownFor after its last successful call.
	knownFor = 24 * time.Hour
	// A known client is locked out if its connections have been rejected for lockedOutAfter, without a successful call.
	// Rejections belong together unless they are rejectionGap apart, which exceeds the longest backoff of gRPC.
	lockedOutAfter, rejectionGap = 10 * time.Second, 3 * time.Minute
	// Several programs may share a host. While one of them is served, only a method that was called within usedLately
	// before the rejections can be missed.
	usedLately = 5 * time.Minute
)

// Client identifies a client. The name is that of its certificate or token, if it has one. It outlasts the host of a pod.
type Client struct{ Host, Name string }

// ClientAt returns the client with an address of the form HOST:PORT.
func ClientAt(address, name string) Client {
	host, _, _ := net.SplitHostPort(address)
	return Client{host, name[:min(len(name), 100)]}
}

func clientOf(ctx context.Context) Client {
	caller, ok := peer.FromContext(ctx)
	if !ok {
		return Client{}
	}
	name := ""
	if secured, ok := caller.AuthInfo.(credentials.TLSInfo); ok && len(secured.State.PeerCertificates) > 0 {
		name = secured.State.PeerCertificates[0].Subject.CommonName
	}
	return ClientAt(caller.Addr.String(), name)
}

func (c Client) String() string {
	if c.Name == "" {
		return c.Host
	}
	return fmt.Sprintf("%q at %s", c.Name, c.Host)
}

// use is a client's use of one method.
type use struct {
	client Client
	route  string
}

// standing has the time of the last successful call of a use, and the times of the rejections since.
type standing struct {
	served, firstRejected, lastRejected time.Time
	// component is like served, but leaves out Skerry's own commands. A mirror's queries would look like a frontend's.
	component time.Time
}

// outcome is how a call has ended. The reason is empty for a success.
type outcome struct {
	use
	reason string
}

type tally struct {
	calls     uint64
	lastError string
}

func (s *second) add(o outcome, message string) {
	if len(s.outcomes) >= clientsMax {
		o.client = Client{}
	}
	s.outcomes[o] = tally{s.outcomes[o].calls + 1, message}
}

// The methods of failures in this file require the lock.

func (f *failures) remember(u use, isCommand bool) {
	if f.known == nil || len(f.known) >= clientsMax { // The clients that still run are known again with their next call.
		f.known = map[use]standing{}
	}
	s := standing{served: time.Now(), component: f.known[u].component}
	if !isCommand {
		s.component = s.served
	}
	f.known[u] = s
}

// usesOf returns what is known under a client's name, or else under its host.
func (f *failures) usesOf(c Client) []use {
	var byName, byHost []use
	for u, s := range f.known {
		switch {
		case time.Since(s.served) > knownFor && time.Since(s.lastRejected) > rejectionGap:
			delete(f.known, u)
		case c.Name != "" && u.client.Name == c.Name:
			byName = append(byName, u)
		case u.client.Host == c.Host:
			byHost = append(byHost, u)
		}
	}
	if len(byName) > 0 {
		return byName
	}
	return byHost
}

// reject notes a rejected connection, and returns the methods that its client is locked out of.
func (f *failures) reject(c Client) (routes []string) {
	uses, served := f.usesOf(c), map[string]bool{}
	for _, u := range uses {
		s := f.known[u]
		if time.Since(s.lastRejected) > rejectionGap {
			s.firstRejected = time.Now()
		}
		s.lastRejected = time.Now()
		f.known[u] = s
		if time.Since(s.firstRejected) < lockedOutAfter {
			served[u.route] = true
		}
	}
	for _, u := range uses {
		missed := f.known[u].firstRejected.Sub(f.known[u].served) < usedLately && nodev1.EssentialMethod(path.Base(u.route))
		if !served[u.route] && (missed || len(served) == 0) && !slices.Contains(routes, u.route) {
			routes = append(routes, u.route)
		}
	}
	return routes
}

// CountRefused counts a call that was refused before it reached the router. Without a route it counts a connection, as a
// failed call of each method that its client used to call. A stranger's connection is no failed call.
func (b *Budget) CountRefused(c Client, route string, err error) {
	f := &b.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	routes, reason := []string{route}, reasons.Of(err)
	if route == "" {
		routes = f.reject(c)
	}
	for _, route := range routes {
		f.fail(use{c, route}, "", reason, err)
	}
	if len(routes) == 0 {
		f.now().add(outcome{use{client: c}, reason.Name}, messageOf(err))
	}
}

// outcomesIn returns the outcomes of the last seconds. It names the clients with the most failures.
func (f *failures) outcomesIn(window time.Duration) (all []*nodev1.CallOutcome) {
	recent, failed := f.secondsIn(window), map[Client]int{}
	for _, s := range recent {
		for o, t := range s.outcomes {
			if o.reason != "" {
				failed[o.client] += int(t.calls)
			}
		}
	}
	shown := slices.SortedFunc(maps.Keys(failed), func(a, b Client) int { return cmp.Compare(failed[b], failed[a]) })
	shown = shown[:min(len(shown), clientsShown)]
	sums := map[outcome]*nodev1.CallOutcome{}
	for _, s := range recent {
		for o, t := range s.outcomes {
			if !slices.Contains(shown, o.client) {
				o.client = Client{}
			}
			if sums[o] == nil {
				_, method := path.Split(o.route)
				sums[o] = &nodev1.CallOutcome{Client: o.client.String(), Method: method, Reason: o.reason}
				all = append(all, sums[o])
			}
			sums[o].Calls += t.calls
			sums[o].LastError = t.lastError
		}
	}
	return all
}

// A report lists up to servedShown clients of each role that were served within servedLately.
const servedShown, servedLately = 50, 15 * time.Minute

// roles has the methods by which Pyroscope's components are recognized.
var roles = map[string]nodev1.ServedClient_Role{
	metastorev1.IndexService_AddBlock_FullMethodName:                    nodev1.ServedClient_ROLE_WRITER,
	metastorev1.MetadataQueryService_QueryMetadata_FullMethodName:       nodev1.ServedClient_ROLE_FRONTEND,
	metastorev1.MetadataQueryService_QueryMetadataLabels_FullMethodName: nodev1.ServedClient_ROLE_FRONTEND,
	metastorev1.CompactionService_PollCompactionJobs_FullMethodName:     nodev1.ServedClient_ROLE_WORKER,
}

// served lists the components of Pyroscope that were served lately.
func (f *failures) served() (all []*nodev1.ServedClient) {
	for u, s := range f.known {
		if silent := time.Since(s.component); silent < servedLately && roles[u.route] != nodev1.ServedClient_ROLE_UNSPECIFIED {
			all = append(all, &nodev1.ServedClient{Client: u.client.String(), Role: roles[u.route], SilentFor: int64(silent)})
		}
	}
	return nodev1.LatestClients(all, servedShown)
}
