package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/migrate/pyroscopedb"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// owner identifies a tenant and shard. The field directory is the tenant's name in the source, or "-" for blocks without a tenant.
type owner struct {
	directory string
	shard     uint32
}

type buried struct {
	owner
	id ulid.ULID
}

// survey holds the facts that the import's first step collects about the whole source, for use by the later steps.
type survey struct {
	// buried holds the blocks that have a tombstone.
	buried map[buried]struct{}
	// oldest maps each tenant and shard to the start time of the oldest partition in which it has rows, including damaged rows.
	oldest map[owner]time.Time
	// unknown is set if a BoltDB bucket has a damaged name, so that its content could not be read.
	unknown bool
}

// directoryOf returns the name under which the source stores a tenant.
func directoryOf(tenant string) string {
	return cmp.Or(tenant, "-")
}

// surveySource reads the whole source, to count its rows and find damage and tombstones.
func (i *Import) surveySource(ctx context.Context) error {
	i.survey = &survey{buried: map[buried]struct{}{}, oldest: map[owner]time.Time{}}
	var err error
	if i.report.Source.Term, i.report.Source.Index, err = i.db.Applied(); err != nil {
		if err := i.damaged(err); err != nil {
			return err
		}
	}
	if err := i.surveyTombstones(ctx); err != nil {
		return err
	}
	if err := i.surveyBlocks(ctx); err != nil {
		return err
	}
	for entry, err := range i.db.Queue() {
		if err != nil {
			if err := i.damaged(err); err != nil {
				return err
			}
			continue
		}
		i.report.Source.Queued++
		if !entry.Indexed {
			i.report.Source.QueuedStale++
		}
	}
	return ctx.Err()
}

// damaged records a damaged row and returns nil. It returns any other error, with context.
func (i *Import) damaged(err error) error {
	var damage *pyroscopedb.DamageError
	if !errors.As(err, &damage) {
		return fmt.Errorf("read %s: %w", i.report.Source.Name, err)
	}
	i.report.Source.DamagedRows++
	if len(i.report.Source.Damage) < listedMax {
		i.report.Source.Damage = append(i.report.Source.Damage, damage.Error())
		i.options.Note("corrupt: " + damage.Error())
	}
	if errors.Is(err, pyroscopedb.ErrPlace) {
		i.survey.unknown = true
	}
	return nil
}

func (i *Import) surveyTombstones(ctx context.Context) error {
	if warning := metastorev1.DescribeDeletions(i.db.Deletions()); warning != "" {
		i.options.Note(warning)
	}
	for tombstone, err := range i.db.Tombstones() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			if err := i.damaged(err); err != nil {
				return err
			}
			continue
		}
		blocks := tombstone.GetBlocks()
		if blocks == nil {
			i.report.Source.ShardTombstones++
			continue
		}
		i.report.Source.BlockTombstones++
		of := owner{directoryOf(blocks.GetTenant()), blocks.GetShard()}
		for _, text := range blocks.GetBlocks() {
			id, err := metastorev1.ParseID(text)
			if err != nil {
				return err
			}
			i.survey.buried[buried{of, id}] = struct{}{}
		}
	}
	return nil
}

func (i *Import) surveyBlocks(ctx context.Context) error {
	progress := i.step("read", 0)
	tenants, partition := map[string]struct{}{}, pyroscopedb.Place{}
	source := &i.report.Source
	for shard, err := range i.db.Shards() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			if err := i.damaged(err); err != nil {
				return err
			}
			continue
		}
		source.Shards++
		if shard.Directory != "-" {
			tenants[shard.Directory] = struct{}{}
		}
		if shard.Start != partition.Start || shard.Duration != partition.Duration {
			source.Partitions++
			partition = shard.Place
		}
		rows := 0
		for block, err := range shard.Blocks() {
			rows++
			switch {
			case err != nil:
				if err := i.damaged(err); err != nil {
					return err
				}
			case i.hasTombstone(shard.Place, block.GetId()):
				source.BuriedBlocks++
			default:
				source.Blocks++
				source.ObjectBytes += block.GetSize()
				progress.add(1)
			}
		}
		if rows == 0 {
			source.EmptyShards++
			continue
		}
		of := owner{shard.Directory, shard.Shard}
		if oldest, known := i.survey.oldest[of]; !known || shard.Start.Before(oldest) {
			i.survey.oldest[of] = shard.Start
		}
	}
	source.Tenants = uint64(len(tenants))
	progress.end()
	return nil
}

func (i *Import) hasTombstone(place pyroscopedb.Place, text string) bool {
	if len(i.survey.buried) == 0 {
		return false
	}
	id, err := metastorev1.ParseID(text)
	if err != nil {
		return false
	}
	_, found := i.survey.buried[buried{owner{place.Directory, place.Shard}, id}]
	return found
}
