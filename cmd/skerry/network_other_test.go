//go:build !linux

package main

import (
	"errors"
	"syscall"
)

func newNetwork() *syscall.SysProcAttr { return nil }

func configureNetwork() error { return errors.New("only Linux has network namespaces") }
