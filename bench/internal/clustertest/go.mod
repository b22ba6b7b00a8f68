// This module builds only in the workspace, which supplies Skerry and its requirements.
module github.com/skerrydb/skerry/bench/internal/clustertest

go 1.26.7
