package kernel

import (
	"runtime"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ring is an io_uring instance (io_uring(7)), used only to batch sends or reads into one system
// call. The operations are nonblocking, so all are complete when the call returns. A ring is not
// safe for concurrent use.
type ring struct {
	fd       int
	queueMem []byte // both queues, shared with the kernel
	sqeMem   []byte
	sqes     []sqe
	cqes     []cqe

	sqHead, sqTail *uint32 // submission queue: the kernel advances the head, we the tail
	cqHead, cqTail *uint32 // completion queue: we advance the head, the kernel the tail
}

// sqe is struct io_uring_sqe, with the fields used by send and recv.
type sqe struct {
	op    uint8
	_     [3]uint8
	fd    int32
	_     uint64
	addr  uint64
	size  uint32
	flags uint32
	data  uint64
	_     [3]uint64
}

// cqe is struct io_uring_cqe.
type cqe struct {
	data  uint64
	res   int32
	flags uint32
}

// ringParams is struct io_uring_params.
type ringParams struct {
	sqEntries, cqEntries, flags, sqThreadCPU, sqThreadIdle, features, wqFD uint32
	_                                                                      [3]uint32
	sqOff                                                                  struct{ head, tail, mask, entries, flags, dropped, array, _, _, _ uint32 }
	cqOff                                                                  struct{ head, tail, mask, entries, overflow, cqes, flags, _, _, _ uint32 }
}

const (
	opSend  = 26         // IORING_OP_SEND
	opRecv  = 27         // IORING_OP_RECV
	offSQEs = 0x10000000 // IORING_OFF_SQES
	// IORING_FEAT_SINGLE_MMAP and IORING_FEAT_CUR_PERSONALITY. The latter was added together with
	// the two operations, in Linux 5.6.
	neededFeatures = 1<<0 | 1<<4
	getEvents      = 1 << 0 // IORING_ENTER_GETEVENTS
)

// openRing returns a new ring, or nil if io_uring is unavailable, as in many containers.
func openRing() *ring {
	var p ringParams
	fd, _, errno := syscall.RawSyscall(unix.SYS_IO_URING_SETUP, MaxBatch, uintptr(unsafe.Pointer(&p)), 0)
	if errno != 0 {
		return nil
	}
	r := &ring{fd: int(fd)}
	if p.features&neededFeatures != neededFeatures || !r.mmap(&p) {
		r.close()
		return nil
	}
	return r
}

func (r *ring) mmap(p *ringParams) bool {
	var err error
	size := max(p.sqOff.array+4*p.sqEntries, p.cqOff.cqes+uint32(unsafe.Sizeof(cqe{}))*p.cqEntries)
	r.queueMem, err = unix.Mmap(r.fd, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return false
	}
	size = uint32(unsafe.Sizeof(sqe{})) * p.sqEntries
	r.sqeMem, err = unix.Mmap(r.fd, offSQEs, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return false
	}
	at := func(offset uint32) *uint32 { return (*uint32)(unsafe.Pointer(&r.queueMem[offset])) }
	r.sqHead = at(p.sqOff.head)
	r.sqTail = at(p.sqOff.tail)
	r.cqHead = at(p.cqOff.head)
	r.cqTail = at(p.cqOff.tail)
	r.sqes = unsafe.Slice((*sqe)(unsafe.Pointer(&r.sqeMem[0])), p.sqEntries)
	r.cqes = unsafe.Slice((*cqe)(unsafe.Pointer(&r.queueMem[p.cqOff.cqes])), p.cqEntries)
	for i := range p.sqEntries {
		*at(p.sqOff.array + 4*i) = i // the array holds indexes into sqes; use the identity mapping
	}
	return true
}

func (r *ring) close() {
	if r.queueMem != nil {
		unix.Munmap(r.queueMem)
	}
	if r.sqeMem != nil {
		unix.Munmap(r.sqeMem)
	}
	unix.Close(r.fd)
}

// do performs op for each of ops, of which there may be at most MaxBatch. EINTR marks an operation
// that the kernel did not attempt. Buffers must be on the heap, because a stack may move before the
// system call.
func (r *ring) do(op uint8, flags uint32, ops []Op) {
	first := *r.sqTail
	for i := range ops {
		o := &ops[i]
		o.Errno = syscall.EINTR
		r.sqes[(first+uint32(i))%uint32(len(r.sqes))] = sqe{op: op, fd: o.FD, addr: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(o.B)))),
			size: uint32(len(o.B)), flags: flags | o.flags(), data: uint64(i)}
	}
	atomic.StoreUint32(r.sqTail, first+uint32(len(ops)))
	r.enter(uint32(len(ops)), uint32(len(ops)))
	taken := atomic.LoadUint32(r.sqHead) - first
	// When short of memory, the kernel consumes fewer entries. Withdraw the rest.
	atomic.StoreUint32(r.sqTail, first+taken)
	for done := uint32(0); done < taken; {
		head := *r.cqHead
		tail := atomic.LoadUint32(r.cqTail)
		if head == tail {
			r.enter(0, 1) // a signal has interrupted the wait
			continue
		}
		for ; head != tail; head++ {
			c := &r.cqes[head%uint32(len(r.cqes))]
			if o := &ops[c.data]; c.res < 0 {
				o.N = 0
				o.Errno = syscall.Errno(-c.res)
			} else {
				o.N = int(c.res)
				o.Errno = 0
			}
			done++
		}
		atomic.StoreUint32(r.cqHead, head)
	}
	runtime.KeepAlive(ops)
}

// enter submits the given number of operations and waits for the given number of completions.
func (r *ring) enter(submit, wait uint32) {
	syscall.RawSyscall6(unix.SYS_IO_URING_ENTER, uintptr(r.fd), uintptr(submit), uintptr(wait), getEvents, 0, 0)
}
