package cli

// examples has the arguments for the example in each command's help. The other commands are typically run without any.
var examples = map[string]string{
	"demo add-nodes":    "/tmp/skerry-demo-123",
	"demo kill":         "/tmp/skerry-demo-123",
	"init":              "-nodes 10.0.0.1,10.0.0.2,10.0.0.3",
	"config check":      "skerry.yaml",
	"block add":         "blocks.json",
	"block get":         "blocks/1/acme/01JGJ5N9G0Z8Q4V6X2K3M7P1RT/block.bin",
	"block remove":      "blocks/1/acme/01JGJ5N9G0Z8Q4V6X2K3M7P1RT/block.bin -dry-run",
	"query":             `'{service_name="cart"}' -tenant acme -from -6h`,
	"labels":            "service_name -tenant acme",
	"usage":             "-tenant acme -by service",
	"tenants":           "-load",
	"tenants describe":  "acme",
	"tenants delete":    "acme -service cart -dry-run",
	"tenants deletions": "acme",
	"tenants move":      "acme -to 5 -wait",
	"tenants isolate":   "acme -wait",
	"import":            "-boltdb metastore.boltdb -dry-run",
	"groups create":     "-count 2 -fill -wait",
	"groups remove":     "5 -wait",
	"ranges":            "-tenant acme",
	"ranges split":      "7 -tenant acme -wait",
	"ranges merge":      "7 -wait",
	"ranges move":       "7 -to 5 -wait",
	"leaders transfer":  "2 -to 10.0.0.2",
	"rebalance start":   "-wait",
	"drain":             "10.0.0.2 -wait",
	"decommission":      "10.0.0.2 -wait",
	"replace":           "3b661823 -wait",
	"operations pause":  "12",
	"operations resume": "12",
	"operations cancel": "12",
	"settings set":      "backup-to=s3://backups/skerry backup-every=1h",
	"events":            "-since 1h",
	"audit":             "audit.log",
	"compaction retry":  "-all",
	"compaction cancel": "JOB",
	"retention approve": "-dry-run",
	"retention undo":    "-since -1h -dry-run -config.file skerry.yaml",
	"retention purge":   "acme -dry-run",
	"estimate":          "-addr pyroscope-metastore:9095",
	"mirror":            "-from pyroscope-metastore:9095 -to 10.0.0.1:9095 -config.file skerry.yaml",
	"mirror finish":     "-from pyroscope-metastore:9095 -to 10.0.0.1:9095 -config.file skerry.yaml",
	"dlq show":          "KEY",
	"dlq retry":         "-all",
	"dlq purge":         "-all -dry-run",
	"rebuild":           "-dry-run -config.file skerry.yaml",
	"check objects":     "-since -24h -config.file skerry.yaml",
	"check bucket":      "-config.file skerry.yaml",
	"backup":            "-to /backups",
	"backup list":       "/backups",
	"backup show":       "/backups",
	"backup verify":     "s3://backups/skerry -config.file skerry.yaml",
	"backup remove":     "/backups/ID -dry-run",
	"restore":           "-from /backups -data-dir ./data",
	"recover":           "-from 10.0.0.1:9097 -dry-run",
	"kubernetes check":  "-dir /values -- node -data-dir /data",
	"kubernetes setup":  "-statefulset skerry -replicas 3 -hosts HOSTS",
	"kubernetes shrink": "-statefulset skerry -replicas 3 -hosts HOSTS",
	"kubernetes test":   "-statefulset skerry",
	"kubernetes stop":   "-data-dir /data/skerry",
	"completion":        "bash",
	"bench suite":       "-shape dense -duration 2s -repeat 4 -out before.json",
	"bench compare":     "before.json after.json -html report.html",
	"bench load":        "-target 10.0.0.1:9095 -shape dense -out data.json",
	"bench write":       "-target 10.0.0.1:9095 -data data.json",
	"bench query":       "-target 10.0.0.1:9095 -data data.json",
	"bench labels":      "-target 10.0.0.1:9095 -data data.json",
	"bench poll":        "-target 10.0.0.1:9095 -data data.json",
	"bench mixed":       "-target 10.0.0.1:9095 -data data.json",
	"bench frontend":    "-target 10.0.0.1:9095 -data data.json",
	"bench scale":       "-groups 1,4",
	"inspect tree":      "-data-dir ./data",
	"inspect scan":      "-data-dir ./data -group 2 -bucket BUCKET",
	"inspect get":       "KEY -data-dir ./data -group 2 -bucket BUCKET",
	"inspect hash":      "-data-dir ./data",
	"inspect check":     "-data-dir ./data",
}

// benchExamples leads the list of the benchmarks.
const benchExamples = `A first result, on a week of 250,000 blocks, takes under four minutes on two cores. Repeat it with another binary or
flag, and compare:

  skerry bench suite -shape dense -duration 2s -repeat 4 -out before.json
  skerry bench suite -shape dense -duration 2s -repeat 4 -groups 1 -out after.json
  skerry bench compare before.json after.json -html report.html

Two million blocks take about 25 minutes on two cores, with 1 GB of disk space and 2 GB of memory for the server:

  skerry bench suite -shape large -out large.json

`
