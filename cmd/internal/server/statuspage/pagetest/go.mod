// This module builds only in the workspace, which supplies Skerry and its requirements.
module github.com/skerrydb/skerry/cmd/internal/server/statuspage/pagetest

go 1.26.7

require (
	github.com/chromedp/cdproto v0.162.1
	github.com/chromedp/chromedp v0.24.8
	github.com/go-json-experiment/json v0.0.0-20260213210345-44df1a37e875 // indirect
)
