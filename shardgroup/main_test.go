package shardgroup_test

import (
	"flag"
	"os"
	"testing"
)

// TestMain allows more parallel tests than there are CPUs, because these tests mostly wait for elections, disks and timers.
func TestMain(m *testing.M) {
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "test.parallel" })
	if !chosen {
		if err := flag.Set("test.parallel", "4"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
