package clustertest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// Disk is a separate file system in an image file. It can fill up, stall, fail or lose power without affecting anything else. It needs
// root, loop devices, mkfs.ext4 and mount. Methods are safe for concurrent use.
type Disk struct {
	// Path is the mount point.
	Path  string
	image string

	mu      sync.Mutex
	mounted bool
	frozen  bool
	endSlow func() error // stops the delays that Slow started; nil while the disk is not slow
}

// ErrNoDisk means that this machine cannot create a Disk. NewDisk wraps it.
var ErrNoDisk = errors.New("cannot create a test file system on this machine")

// NewDisk creates and mounts an empty ext4 file system under dir, which may be on a tmpfs. The caller must call Close.
func NewDisk(dir string, bytes int64) (*Disk, error) {
	d := &Disk{Path: filepath.Join(dir, "mnt"), image: filepath.Join(dir, "image")}
	if os.Getuid() != 0 {
		return nil, fmt.Errorf("%w: not root", ErrNoDisk)
	}
	for _, tool := range []string{"mkfs.ext4", "mount", "umount"} {
		if _, err := exec.LookPath(tool); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrNoDisk, err)
		}
	}
	if err := os.MkdirAll(d.Path, 0o755); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(d.image, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	// The image is a sparse file, so only written blocks take space.
	if err := errors.Join(file.Truncate(bytes), file.Close()); err != nil {
		return nil, err
	}
	if err := run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init=1", d.image); err != nil {
		return nil, err
	}
	if err := d.Mount(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoDisk, err)
	}
	return d, nil
}

func run(name string, args ...string) error {
	if output, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(output)))
	}
	return nil
}

// Mount mounts the disk, with the content that it had when it was unmounted or failed.
func (d *Disk) Mount() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mounted {
		return nil
	}
	err := run("mount", "-o", "loop", d.image, d.Path)
	d.mounted = err == nil
	return err
}

// Unmount unmounts the disk, which must not be in use. After Lose, unsynced data is discarded.
func (d *Disk) Unmount() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.mounted {
		return nil
	}
	err := run("umount", d.Path)
	d.mounted = err != nil
	// A mount namespace that was created meanwhile, as by a container, has a copy of the mount. That copy would keep a
	// failed file system alive for the next Mount. Removing the mount point detaches all copies.
	if err == nil && os.Remove(d.Path) == nil {
		return os.Mkdir(d.Path, 0o755)
	}
	return err
}

// Fail makes all further reads and writes fail, including those on open files. Earlier writes are flushed first. Unmount followed by
// Mount repairs the disk.
//
// The shutdown freezes the file system first, so that no sync falsely reports success. When ext4 aborts its journal without a freeze
// (as with "mount -o remount,abort"), about one in ten concurrent syncs succeeds without writing anything. See TestDiskFails.
func (d *Disk) Fail() error { return d.control("shut down", shutdownRequest) } // the kernel freezes, shuts down and thaws the file system

// The ioctl numbers FS_IOC_SHUTDOWN, FIFREEZE and FITHAW, from linux/fs.h.
const (
	shutdownRequest = 0x8004587d
	freezeRequest   = 0xc0045877
	thawRequest     = 0xc0045878
)

// control sends an ioctl that applies to the whole file system.
func (d *Disk) control(what string, request uintptr) error {
	dir, err := os.Open(d.Path)
	if err != nil {
		return err
	}
	defer dir.Close()
	var argument uint32
	if _, _, fault := syscall.Syscall(syscall.SYS_IOCTL, dir.Fd(), request, uintptr(unsafe.Pointer(&argument))); fault != 0 {
		return fmt.Errorf("%s %s: %w", what, d.Path, fault)
	}
	return nil
}

// Lose simulates a power loss: unsynced data is never written. Kill all processes that use the disk first, because syncs may now
// falsely report success (see Fail). Unmount followed by Mount repairs the disk.
func (d *Disk) Lose() error { return run("mount", "-o", "remount,abort", d.Path) }

// Freeze makes all writes hang, until Thaw.
func (d *Disk) Freeze() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.frozen {
		return nil
	}
	err := d.control("freeze", freezeRequest)
	d.frozen = err == nil
	return err
}

// Thaw lets writes continue. It does nothing if the disk is not frozen.
func (d *Disk) Thaw() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.frozen {
		return nil
	}
	err := d.control("thaw", thawRequest)
	d.frozen = err != nil
	return err
}

// slowGap is how long a slow disk accepts writes between two freezes.
const slowGap = time.Millisecond

// Slow delays nearly every write and sync by up to the given duration, until Quicken is called. It works by freezing the disk
// repeatedly, so nothing else may call Freeze or Thaw in the meantime.
func (d *Disk) Slow(by time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.endSlow != nil {
		return nil
	}
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			err := d.Freeze()
			select {
			case <-stop:
			case <-time.After(by):
			}
			if err = errors.Join(err, d.Thaw()); err != nil {
				ended <- err
				return
			}
			select {
			case <-stop:
				ended <- nil
				return
			case <-time.After(slowGap):
			}
		}
	}()
	d.endSlow = func() error {
		close(stop)
		return <-ended
	}
	return nil
}

// Quicken makes a disk fast again after a call to Slow. It does nothing if the disk is not slow.
func (d *Disk) Quicken() error {
	d.mu.Lock()
	endSlow := d.endSlow
	d.endSlow = nil
	d.mu.Unlock()
	if endSlow == nil {
		return nil
	}
	return endSlow()
}

// Free returns the number of bytes that can still be written.
func (d *Disk) Free() (int64, error) {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(d.Path, &stat); err != nil {
		return 0, fmt.Errorf("statfs %s: %w", d.Path, err)
	}
	return int64(stat.Bavail) * stat.Bsize, nil
}

func (d *Disk) ballast() string { return filepath.Join(d.Path, "ballast") }

// Fill fills the disk until only about the given number of bytes are free.
func (d *Disk) Fill(leave int64) error {
	free, err := d.Free()
	if err != nil || free <= leave {
		return err
	}
	file, err := os.OpenFile(d.ballast(), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := syscall.Fallocate(int(file.Fd()), 0, info.Size(), free-leave); err != nil && !errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("fill %s: %w", d.Path, err)
	}
	return nil
}

// Empty deletes the file that Fill created.
func (d *Disk) Empty() error {
	if err := os.Remove(d.ballast()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Close unmounts and deletes the disk, which must not be in use.
func (d *Disk) Close() error {
	return errors.Join(d.Quicken(), d.Thaw(), d.Unmount(), os.RemoveAll(d.image), os.RemoveAll(d.Path))
}
