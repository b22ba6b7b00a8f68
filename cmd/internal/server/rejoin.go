package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/shardgroup"
)

// rejoins reports whether a removed node should join again as a new node. If the settings allow that, it moves the node's data
// directory aside.
//
// A decommissioned node may be restarted once more before its final shutdown, and must not rejoin then. Such a restart is recognized
// in one of two ways. Either little time has passed since the removal, or the marker file named by -rejoin-unless still exists. That
// file disappears only together with the pod.
func rejoins(settings config.Server, refusal error, now time.Time, log *zap.Logger) (bool, error) {
	at, known := shardgroup.RemovedAt(refusal)
	switch {
	case settings.RejoinUnless != "" && isMissing(settings.RejoinUnless):
	case settings.RejoinAfter <= 0:
		return false, nil
	case !known:
		log.Warn("the time of this node's removal is unknown, so the node does not rejoin the cluster")
		return false, nil
	case now.Sub(at) < settings.RejoinAfter:
		log.Info("this node was removed too recently to rejoin: if it is restarted later, it joins as a new node",
			zap.Time("removed", at), zap.Time("joins_from", at.Add(settings.RejoinAfter)))
		return false, nil
	}
	aside, err := shardgroup.SetAside(settings.DataDir)
	if err != nil {
		return false, err
	}
	log.Info("this node was removed: its data is set aside, and it joins as a new node. Delete the set-aside directory when you no longer need it",
		zap.Time("removed", at), zap.String("folder", aside))
	return true, nil
}

func isMissing(file string) bool {
	_, err := os.Stat(file)
	return errors.Is(err, fs.ErrNotExist)
}

// markServed creates the marker file named by -rejoin-unless.
func markServed(settings config.Server) error {
	if settings.RejoinUnless == "" {
		return nil
	}
	err := os.WriteFile(settings.RejoinUnless, nil, 0o600)
	if err != nil {
		return fmt.Errorf("-rejoin-unless must name a file that the process can create: %w", err)
	}
	return nil
}
