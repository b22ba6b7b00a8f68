module github.com/DataDog/zstd

go 1.26.7

require github.com/klauspost/compress v1.21.0
