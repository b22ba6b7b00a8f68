package drill

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	"github.com/skerrydb/skerry/bench/internal/clustertest/faultproxy"
	"github.com/skerrydb/skerry/bench/internal/clustertest/nemesis"
	"github.com/skerrydb/skerry/bench/internal/clustertest/workload"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

type fault struct {
	name, fires, verdict string
	// Extra node flags and workload options, which apply from the start of the drill.
	args    string
	clients workload.Options
	// strike injects the fault, and returns a function that applies the runbook's fix. It returns nil instead if the alert looks back
	// over a whole hour, because such an alert cannot resolve before the test ends.
	strike func(*drill) (mend func())
}

var (
	nodes     = []string{"n1", "n2", "n3"}
	router    = []string{clustertest.RouterHost}
	noWriters = workload.Options{Writers: -1}
)

var faults = []fault{
	{name: "rolling restart", verdict: well, strike: func(d *drill) func() {
		for _, p := range slices.Concat(d.Processes(), d.Processes()) {
			d.restart(p)
		}
		return nil
	}},
	{name: "scale-out", verdict: well, strike: func(d *drill) func() {
		d.skerry("groups create -wait")()
		d.skerry("groups remove 3 -wait")()
		return nil
	}},
	{name: "node killed", fires: "ProcessDown", verdict: degraded, strike: func(d *drill) func() { return d.kill(d.Nodes[0].Process) }},
	{name: "disk lost", fires: "NodeSilent", verdict: degraded, strike: func(d *drill) func() {
		n := d.Nodes[0]
		id, err := d.ID(d.t.Context(), n)
		d.must(err, n.Process.Kill(), n.Wipe(), n.Start())
		return func() {
			d.skerry("replace -wait " + id)()
			d.await("routers to forget the node", func() bool { return len(d.query("skerry_router_suspect_nodes > 0")) == 0 })
		}
	}},
	{name: "leader not scraped", fires: "HealthUnknown", verdict: degraded, strike: func(d *drill) func() {
		leader := string(d.query(`skerry_group_leader{group="1"} == 1`)[0].Metric["instance"])
		d.write(leader+".target.yaml", "[]")
		return func() { d.watch(d.Nodes[slices.Index(nodes, leader)].Process, "drill") }
	}},
	{name: "majority killed", fires: "GroupUnavailable ProcessDown", verdict: broken, strike: func(d *drill) func() {
		return d.kill(d.Nodes[0].Process, d.Nodes[1].Process)
	}},
	{name: "all nodes killed", fires: "Down", verdict: broken, strike: func(d *drill) func() { return d.kill(d.Processes()[1:]...) }},
	{name: "crash loop", fires: "ProcessRestarting", verdict: degraded, strike: func(d *drill) func() {
		p := d.Nodes[0].Process
		return d.again(scaled(3*time.Minute), func(int) {
			if err := errors.Join(p.Kill(), p.Start()); err != nil {
				d.t.Error(err)
			}
		})
	}},
	{name: "node cut off", fires: "NodeSilent", verdict: degraded, strike: func(d *drill) func() {
		d.Network.Partition(nodes[:1], slices.Concat(nodes[1:], router))
		return d.Network.Heal
	}},
	{name: "endless election", fires: "GroupUnavailable", verdict: broken, strike: func(d *drill) func() {
		d.Network.Partition(nodes[:1], nodes[1:])
		d.Network.Partition(nodes[1:2], nodes[2:])
		return d.Network.Heal
	}},
	{name: "router cut off", fires: "CallsFailing RouterCutOff", verdict: broken, clients: noWriters, strike: func(d *drill) func() {
		d.Network.Partition(router, nodes)
		d.clients(workload.Options{})
		return d.Network.Heal
	}},
	{name: "slow network", fires: "AddsSlow", verdict: degraded, strike: func(d *drill) func() {
		return d.again(scaled(2*time.Minute), func(int) {
			for _, node := range nodes {
				d.Network.Set(faultproxy.Flow{From: router[0], To: node}, faultproxy.Rule{Mode: faultproxy.Drop})
			}
			<-time.After(1400 * time.Millisecond) // the duration of the fault
			d.Network.Heal()
		})
	}},
	{name: "leaders flap", fires: "LeadersFlapping", verdict: degraded, strike: func(d *drill) func() {
		return d.again(scaled(10*time.Second), func(round int) {
			_ = d.command("leaders transfer 2 -force -to " + d.Nodes[round%3].Advertised()).Run() // fails while another transfer is in progress
		})
	}},
	{name: "disk full", fires: "DiskFull", verdict: broken, strike: func(d *drill) func() { return d.fill(nemesis.FullBytes / 2) }},
	{name: "disk fills", fires: "DiskFillingUp", verdict: degraded, strike: func(d *drill) func() { return d.fill(nemesis.LowBytes + 64<<20) }},
	{name: "disk slow", fires: "DiskSlow", verdict: degraded, strike: func(d *drill) func() {
		d.must(d.Nodes[0].Disk.Slow(400 * time.Millisecond))
		return func() { d.must(d.Nodes[0].Disk.Quicken()) }
	}},
	{name: "little memory", fires: "MemoryHigh", verdict: degraded, strike: func(d *drill) func() {
		memory, err := clustertest.NewMemory(int64(d.query(`process_resident_memory_bytes{instance="router"}`)[0].Value * 0.9))
		if errors.Is(err, clustertest.ErrNoMemory) {
			d.t.Skip(err)
		}
		d.must(err)
		d.t.Cleanup(func() { d.must(d.Router.Kill(), memory.Close()) })
		d.Router.Memory = memory
		d.restart(d.Router)
		return func() { d.Router.Memory = nil; d.restart(d.Router) }
	}},
	{name: "clock", fires: "ClockWrong", verdict: degraded, strike: func(d *drill) func() {
		d.must(d.Nodes[0].SetClock(time.Hour))
		return func() { d.must(d.Nodes[0].SetClock(0)) }
	}},
	{name: "no writers", fires: "NoBlocksArrive", verdict: broken, strike: func(d *drill) func() {
		d.clients(noWriters)
		return func() { d.clients(workload.Options{}) }
	}},
	{name: "no workers", fires: "CompactionLate", verdict: degraded, clients: workload.Options{Workers: -1}, strike: func(d *drill) func() {
		return func() { d.clients(workload.Options{}) }
	}},
	// CompactionLate fires too, because a failed job stays overdue for a minute before the cluster gives up on it. The drill shortens
	// the durations in the alerting rules, so one minute is enough to fire the alert.
	{name: "workers die", fires: "CompactionFailing CompactionLate", verdict: degraded,
		args: "-metastore.compaction-max-failures 1", strike: func(d *drill) func() {
			worker := metastorev1.NewCompactionServiceClient(d.dial(d.RouterAddress))
			stop := d.again(100*time.Millisecond, func(int) {
				_, _ = worker.PollCompactionJobs(d.t.Context(), &metastorev1.PollCompactionJobsRequest{JobCapacity: 2}) // take jobs, and never report them
			})
			d.await("a job to be given up", func() bool { return len(d.query(`increase(skerry_compaction_given_up_jobs_total[1h]) > 0`)) > 0 })
			stop()
			return nil
		}},
	{name: "bucket of another cluster", fires: "BucketNotOwned", verdict: degraded, strike: func(d *drill) func() {
		d.write("bucket/skerry-owner.json", `{"cluster_id":"7d0c4a1e-52f6-4b0e-9c55-0f3a6f1d2b88"}`)
		return d.skerry("dlq take-over")
	}},
	{name: "dead letters left", fires: "DeadLettersLeft", verdict: degraded, clients: noWriters, strike: func(d *drill) func() {
		id := ulid.Make()
		block, err := (&metastorev1.BlockMeta{
			FormatVersion: 1, Id: id.String(), Shard: 1, MinTime: int64(id.Time()), MaxTime: int64(id.Time()), StringTable: []string{""},
		}).MarshalVT()
		d.must(err)
		d.write("bucket/"+blockobject.DeadLetterOf("", 1, 0, id).Name(), string(block))
		return d.skerry("dlq take-over")
	}},
	{name: "dead letters stuck", fires: "BucketFailing DeadLettersWaiting", verdict: broken, strike: func(d *drill) func() {
		// A file in place of the dlq-rejected directory prevents the corrupt letter from being moved there.
		obstacle := d.write("bucket/dlq-rejected", "no folder")
		d.write("bucket/"+blockobject.DeadLetterOf("", 1, 0, ulid.Make()).Name(), "no metadata")
		return func() {
			d.must(os.RemoveAll(filepath.Join(d.dir, "bucket", "dlq")), os.Remove(obstacle))
			d.skerry("dlq retry")()
		}
	}},
	{name: "dead letter damaged", fires: "DeadLettersRejected", verdict: degraded, strike: func(d *drill) func() {
		d.write("bucket/"+blockobject.DeadLetterOf("", 1, 0, ulid.Make()).Name(), "no metadata")
		return d.skerry("dlq purge -all -confirm purge")
	}},
	{name: "bucket refuses", fires: "BucketFailing BucketNotOwned", verdict: degraded, strike: func(d *drill) func() {
		s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
		d.t.Cleanup(s3.Close)
		return d.restartWith("-storage.backend s3 -storage.filesystem.dir= -storage.s3.insecure -storage.s3.bucket-name profiles -storage.s3.region r " +
			"-storage.s3.access-key-id id -storage.s3.secret-access-key secret -storage.s3.endpoint " + s3.Listener.Addr().String())
	}},
	{name: "retention off", fires: "SettingWrong", verdict: degraded, strike: func(d *drill) func() {
		return d.restartWith("-metastore.index.cleanup-interval 0")
	}},
	{name: "overrides wrong", fires: "RetentionStopped", verdict: degraded, strike: func(d *drill) func() {
		d.write("overrides.yaml", "overrides: {a: {retention_period: soon}}")
		return func() { d.write("overrides.yaml", "overrides: {}") }
	}},
	{name: "one replica", fires: "ReplicasAtRisk", verdict: degraded, strike: setting("replication-factor", "1 -force")},
	{name: "too few nodes", fires: "Advice", verdict: well, strike: setting("replication-factor", "5 -force")},
	{name: "too few groups", fires: "IngestionNearLimit", verdict: degraded, strike: setting("group-adds", "1 rebalance=auto rebalance-after=5s")},
	{name: "wrong join", fires: "ProcessNotReady", verdict: degraded, strike: func(d *drill) func() {
		p := d.extra("http", "drill", "router", "-join", d.address(extraNodePort))
		return func() { p.Args[2] = d.Nodes[0].Advertised(); d.restart(p) }
	}},
	{name: "connections", fires: "RefusingCalls", verdict: degraded, strike: func(d *drill) func() {
		d.must(d.extra("http", "drill", "router", "-join", d.Nodes[0].Advertised(), "-limits.max-connections", "1").AwaitReady(d.t.Context()))
		held, err := healthv1.NewHealthClient(d.dial(d.address(extraPublicPort))).Watch(d.t.Context(), &healthv1.HealthCheckRequest{})
		d.must(err)
		d.must(held.RecvMsg(&healthv1.HealthCheckResponse{}))
		return d.again(time.Second, func(int) {
			if conn, err := net.Dial("tcp", d.address(extraPublicPort)); err == nil {
				_ = conn.Close() // the node may have closed it already
			}
		})
	}},
	// The expiring certificate belongs to a second cluster, so the overview dashboard of the main cluster stays healthy.
	{name: "certificate ends", fires: "CertificateExpiring CertificateExpired", verdict: well, strike: func(d *drill) func() {
		file := d.certificate(20*time.Second + scaled(longestWait))
		d.extra("https", "secured", "serve", "-data-dir", filepath.Join(d.Nodes[0].Disk.Path, "extra"), "-storage.filesystem.dir", d.t.TempDir(),
			"-node.address", d.address(extraNodePort), "-raft.address", d.address(extraRaftPort),
			"-tls.cert-file", file, "-tls.key-file", filepath.Join(d.dir, "key.pem"), "-tls.ca-file", file)
		return func() { d.certificate(24 * time.Hour) }
	}},
}

func setting(name, value string) func(*drill) func() {
	return func(d *drill) func() {
		d.skerry(fmt.Sprintf("settings set %s=%s", name, value))()
		return d.skerry(fmt.Sprintf("settings set %s=default -force", name))
	}
}

func (d *drill) restart(p *clustertest.Process) {
	d.must(p.Terminate(20*time.Second), p.Start(), p.AwaitReady(d.t.Context()))
}

// restartWith restarts all nodes with extra flags.
func (d *drill) restartWith(flags string) (undo func()) {
	more := strings.Fields(flags)
	for _, n := range d.Nodes {
		n.Process.Args = append(n.Process.Args, more...)
		d.restart(n.Process)
	}
	return func() {
		for _, n := range d.Nodes {
			n.Process.Args = n.Process.Args[:len(n.Process.Args)-len(more)]
			d.restart(n.Process)
		}
	}
}

func (d *drill) kill(processes ...*clustertest.Process) (undo func()) {
	for _, p := range processes {
		d.must(p.Kill())
	}
	return func() {
		for _, p := range processes {
			d.must(p.Start())
		}
	}
}

func (d *drill) fill(leave int64) (undo func()) {
	d.must(d.Nodes[0].Disk.Fill(leave))
	return func() { d.must(d.Nodes[0].Disk.Empty()) }
}

// extra starts another process, and adds it to Prometheus' targets.
func (d *drill) extra(scheme, namespace string, args ...string) *clustertest.Process {
	p := d.run(&clustertest.Process{
		Name: "extra", Path: d.binary, ReadyURL: scheme + "://" + d.address(extraHTTPPort) + "/readyz",
		Args: append(args, "-grpc.address", d.address(extraPublicPort), "-http.address", d.address(extraHTTPPort)),
	})
	d.watch(p, namespace)
	return p
}

func (d *drill) dial(address string) *grpc.ClientConn {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	d.must(err)
	d.t.Cleanup(func() { d.must(conn.Close()) })
	return conn
}

// certificate writes a self-signed certificate and its key. The certificate became valid a day ago, and expires after the given
// duration.
func (d *drill) certificate(left time.Duration) string {
	public, private, err := ed25519.GenerateKey(nil)
	d.must(err)
	template := &x509.Certificate{
		NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: time.Now().Add(left), IsCA: true, BasicConstraintsValid: true,
		IPAddresses: []net.IP{d.Nodes[0].IP.AsSlice()},
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	d.must(err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	d.must(err)
	d.write("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	return d.write("tls.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})))
}
