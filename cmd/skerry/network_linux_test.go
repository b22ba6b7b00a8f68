package main

import (
	"fmt"
	"os"
	"syscall"
	"unsafe"
)

// newNetwork returns the attributes that start a process in its own network namespace. Without root that also needs a user
// namespace.
func newNetwork() *syscall.SysProcAttr {
	attributes := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if os.Getuid() != 0 {
		attributes.Cloneflags |= syscall.CLONE_NEWUSER
		attributes.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		attributes.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	return attributes
}

// configureNetwork starts the namespace's only interface, and gives it all of 192.0.2.0/24 beside 127.0.0.0/8.
func configureNetwork() error {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(socket)
	// request mirrors the kernel's struct ifreq: a name, and a value of at most 24 bytes.
	type request[T any] struct {
		name  [syscall.IFNAMSIZ]byte
		value T
		_     [24]byte
	}
	up := request[uint16]{name: [syscall.IFNAMSIZ]byte{'l', 'o'}, value: syscall.IFF_UP}
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(socket), syscall.SIOCSIFFLAGS, uintptr(unsafe.Pointer(&up))); errno != 0 {
		return fmt.Errorf("start the interface: %w", errno)
	}
	address := request[syscall.RawSockaddrInet4]{
		name: [syscall.IFNAMSIZ]byte{'l', 'o', ':', '1'}, value: syscall.RawSockaddrInet4{Family: syscall.AF_INET, Addr: [4]byte{192, 0, 2, 254}},
	}
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(socket), syscall.SIOCSIFADDR, uintptr(unsafe.Pointer(&address))); errno != 0 {
		return fmt.Errorf("add an address: %w", errno)
	}
	return nil
}
