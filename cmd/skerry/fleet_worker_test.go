package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// The processes of a fleet share these files: the server's address, a log with one line for each job assignment,
	// and the objects' footers.
	fleetAddress = "address"
	fleetGrants  = "grants"
	fleetBucket  = "bucket"

	fleetThreads  = 3
	fleetInterval = 40 * time.Millisecond
)

// fleetWorker is a simulated compaction worker. It handles poll responses as Pyroscope's worker does, but merges only metadata.
type fleetWorker struct {
	dir     string
	version release.Version
	jobs    testworker.Jobs[int]
	// address is the server address that the current connection leads to.
	address string
	conn    *grpc.ClientConn
}

// The state of a fleetJob is the number of turns until it is done.
type fleetJob = testworker.Job[int]

// fleetWorkerMain is the worker's process. Its arguments are the fleet's folder and its number.
// It ends only by a signal.
func fleetWorkerMain() {
	w := &fleetWorker{dir: os.Args[1], jobs: map[string]*fleetJob{}}
	if os.Args[2] == "0" {
		w.version = release.V22
	}
	for range time.Tick(fleetInterval) {
		if err := w.turn(); err != nil {
			fmt.Fprintln(os.Stderr, "worker:", err)
		}
	}
}

// turn advances each job and polls once. After an error the worker's state is unchanged, so the next turn sends the same reports again.
func (w *fleetWorker) turn() error {
	if err := w.connect(); err != nil {
		return err
	}
	for _, job := range w.jobs {
		job.State--
		if job.State <= 0 && job.Result == nil {
			if err := w.compact(job); err != nil {
				return err
			}
		}
	}
	request := w.jobs.Poll(fleetThreads)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	answer, err := metastorev1.NewCompactionServiceClient(w.conn).PollCompactionJobs(ctx, request)
	if err != nil {
		return err
	}
	var grants strings.Builder
	granted, _ := w.jobs.Follow(answer)
	for _, job := range granted {
		fmt.Fprintf(&grants, "%s %d\n", job.GetName(), job.Token)
		job.State = rand.IntN(4)
	}
	if grants.Len() == 0 {
		return nil
	}
	file, err := os.OpenFile(filepath.Join(w.dir, fleetGrants), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.WriteString(grants.String())
	return err
}

func (w *fleetWorker) connect() error {
	address, err := os.ReadFile(filepath.Join(w.dir, fleetAddress))
	if err != nil || string(address) == w.address {
		return err
	}
	if w.conn != nil {
		w.conn.Close()
	}
	w.conn, err = grpc.NewClient(string(address), grpc.WithTransportCredentials(insecure.NewCredentials()))
	w.address = string(address)
	return err
}

// compact runs a job. A repeated job creates the same blocks.
func (w *fleetWorker) compact(job *fleetJob) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	bucket := release.Folder(filepath.Join(w.dir, fleetBucket))
	index := metastorev1.NewIndexServiceClient(w.conn)
	worker := release.Worker{Version: w.version, Bucket: bucket, Metastore: release.Ask(index)}
	job.Result, err = worker.Run(ctx, job.CompactionJob, func(task release.Task) ([]*metastorev1.BlockMeta, error) {
		blocks := task.Merge(0, false)
		return blocks, bucket.Put(blocks...)
	})
	return err
}
