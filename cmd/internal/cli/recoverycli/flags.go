// Package recoverycli has the flags and the output that are shared by the commands that call package recovery.
package recoverycli

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// Client returns a recovery client that connects as the flags say, and prints its progress.
func Client(c *client.Client, places backup.Places, std cli.Streams) *recovery.Client {
	return &recovery.Client{
		Addr: c.Addr, Timeout: c.Timeout, Actor: client.Actor(), Version: build.Read().Version, Places: places, Progress: printer{std},
		Dial: func(address string) (*grpc.ClientConn, error) {
			other := *c
			other.Addr = address
			return other.Dial()
		},
	}
}

// TakeOverHelp is appended to the help of commands that have -take-over.
const TakeOverHelp = `With -take-over the cluster takes the place of the lost one: it becomes the owner of the
bucket, reconciles the index with it as skerry rebuild does, and resumes compaction. That
needs the nodes' -storage settings or -config.file, and the role operate. The bucket and the
role are checked before anything is changed.
`

// TakeOverFlags declares -take-over, its options and the storage flags. The returned function opens the cluster's bucket if -take-over was
// given. Call it before opening a backup location (see backup.Places), because that overwrites the bucket name in the same storage flags.
func TakeOverFlags(set *flag.FlagSet) (func() (recovery.TakeOver, error), backup.Places) {
	settings := config.ObjectFlags(set)
	wanted := set.Bool("take-over", false, "take over the bucket, reconcile the index with it, and resume compaction; "+
		"refused while the bucket's owner is running")
	dropAbsent := set.Bool("drop-absent", false,
		"with -take-over: remove all blocks whose objects are gone, such as those that expired, and accept a bucket without any of the index's blocks")
	decisions := DecisionFlags(set)
	set.StringVar(&decisions.Supersede, "supersede", "",
		"`ID` with -take-over: stop this cluster, which owns the bucket, even if it is running; if it is unrelated to the backup, add -drop-absent")
	return func() (t recovery.TakeOver, err error) {
		if !*wanted {
			if *dropAbsent || decisions.Supersede != "" {
				err = flags.Usagef("-supersede or -drop-absent needs -take-over")
			}
			if len(decisions.LeaveOut) > 0 || decisions.Overlapping != rebuild.Undecided {
				err = flags.Usagef("-leave-out and -overlapping need -take-over")
			}
			return t, err
		}
		options, err := settings()
		if err != nil {
			return t, fmt.Errorf("-take-over needs the bucket: %w", err)
		}
		bucket, err := objects.Open(options, prometheus.NewRegistry())
		if err != nil {
			return t, fmt.Errorf("-take-over needs the bucket: %w; nothing was changed", err)
		}
		return recovery.TakeOver{Bucket: bucket, DropAbsent: *dropAbsent, Decisions: *decisions}, nil
	}, config.PlacesOf(set, settings)
}

// DecisionFlags declares -leave-out and -overlapping.
func DecisionFlags(set *flag.FlagSet) *recovery.Decisions {
	d := &recovery.Decisions{}
	OverlappingFlag(set, &d.Overlapping)
	set.Func("leave-out", "`ID` do not apply this record of a deletion or removal, now or later; may be repeated", func(ids string) error {
		d.LeaveOut = append(d.LeaveOut, strings.Split(ids, ",")...)
		return nil
	})
	return d
}

// OverlappingFlag declares -overlapping.
func OverlappingFlag(set *flag.FlagSet, into *rebuild.Decision) {
	const usage = "`WHAT` add overlapping blocks, so that their shared profiles count twice, or skip them and give up their other profiles"
	set.Func("overlapping", usage, func(text string) error {
		*into = rebuild.Decision(text)
		if *into != rebuild.AddOverlapping && *into != rebuild.SkipOverlapping {
			return errors.New("want add or skip")
		}
		return nil
	})
}

// Scan holds the flags of a command that scans the objects in the bucket.
type Scan struct {
	// Since is the text of -since. Store returns the settings of the bucket, without opening it.
	Since  string
	Store  func() (objects.Options, error)
	Client *client.Client

	admin string
	scan  recovery.Scan
}

// ScanFlags declares the flags of a scan.
func ScanFlags(set *flag.FlagSet) *Scan {
	s := &Scan{Client: client.ChangeFlags(set), Store: config.ObjectFlags(set)}
	set.StringVar(&s.admin, "admin-addr", "", "`HOST:PORT` gRPC address of the admin API; needed only if it cannot be reached through -addr")
	set.StringVar(&s.Since, "since", "", "`TIME` skip blocks created before this time, such as -24h or 2026-01-31T00:00:00Z")
	set.StringVar(&s.scan.Tenant, "tenant", "", "`TENANT` scan only this tenant's blocks, and the segments that hold its data")
	set.DurationVar(&s.scan.MinAge, "min-age", time.Minute, "`DURATION` skip objects that are newer than this")
	set.IntVar(&s.scan.Concurrency, "concurrency", recovery.DefaultConcurrency, "`N` number of concurrent footer reads and block adds, 1 to 1024")
	set.Float64Var(&s.scan.Rate, "rate", 0, "`N` maximum number of footers and datasets to read per second; 0 is no limit")
	set.UintVar(&s.scan.Listed, "limit", recovery.DefaultListed, "`N` maximum number of objects to list for each verdict; the totals still include all objects")
	return s
}

// Open validates the flags and opens the bucket.
func (s *Scan) Open() (scan recovery.Scan, err error) {
	scan = s.scan
	if scan.Concurrency < 1 || scan.Concurrency > 1024 {
		return scan, flags.Usagef("-concurrency is %d: want 1 to 1024", scan.Concurrency)
	}
	if scan.Rate < 0 {
		return scan, flags.Usagef("-rate is %v: want 0 or more", scan.Rate)
	}
	if s.Since != "" {
		if scan.Since, err = timearg.Parse(s.Since, time.Now()); err != nil {
			return scan, flags.Usagef("-since: %w", err)
		}
	}
	store, err := s.Store()
	if err == nil {
		scan.Bucket, err = objects.Open(store, prometheus.NewRegistry())
	}
	return scan, err
}

// Show runs an operation, and prints its report if there is one.
func (s *Scan) Show(std cli.Streams, args []string, do func(*recovery.Client) (*recovery.ScanReport, error)) error {
	if len(args) > 0 {
		return flags.Usagef("unexpected argument %q", args[0])
	}
	c := Client(s.Client, nil, std)
	c.AdminAddr = s.admin
	report, err := do(c)
	if report == nil {
		return err
	}
	return client.Show(std, s.Client, report, func(w io.Writer) error { return writeReport(w, report) }, err)
}

// Run is like Show, but opens the bucket first.
func (s *Scan) Run(std cli.Streams, args []string, do func(*recovery.Client, recovery.Scan) (*recovery.ScanReport, error)) error {
	return s.Show(std, args, func(c *recovery.Client) (*recovery.ScanReport, error) {
		scan, err := s.Open()
		if err != nil {
			return nil, err
		}
		return do(c, scan)
	})
}
