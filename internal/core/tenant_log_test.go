package core

import (
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/seedtest"
)

func TestTenantLogAgreesWithAMap(t *testing.T) {
	rnd := seedtest.Rand(t)
	l := NewTenantLog()
	last := map[string]int{}
	counts := map[string]int{}
	var nodes []string
	text := ""
	for number := 1; number <= 3000; number++ {
		tenant := fmt.Sprint("tenant", rnd.IntN(1000))
		node := fmt.Sprint("n", rnd.IntN(100))
		l.Append([]byte(tenant), node)
		if e := l.At(number); string(e.Tenant) != tenant || e.Node.Name != node || e.Previous != last[tenant] {
			t.Fatalf("entry %d = %s, %s, after %d; want %s, %s, after %d", number, e.Tenant, e.Node.Name, e.Previous, tenant, node, last[tenant])
		}
		last[tenant] = number
		nodes = append(nodes, node)
		text += tenant + "\n" + node + "\n"
	}
	for i := range 1100 {
		tenant := fmt.Sprint("tenant", i)
		node, number := l.Find([]byte(tenant))
		if number != last[tenant] || (node == nil) != (number == 0) || (node != nil && node.Name != nodes[number-1]) {
			t.Fatalf("Find(%s) = %v, %d; want entry %d", tenant, node, number, last[tenant])
		}
		if node != nil {
			counts[node.Name]++
		}
	}
	for _, n := range l.Nodes() {
		if n.Tenants != counts[n.Name] {
			t.Errorf("node %s counts %d tenants, want %d", n.Name, n.Tenants, counts[n.Name])
		}
	}
	if got, want := l.Sum(l.Len()), crc32.ChecksumIEEE([]byte(text)); got != want {
		t.Errorf("Sum = %x, want %x, which stored records have", got, want)
	}
}

func TestReadersFindEveryEntryWhileTheLogGrows(t *testing.T) {
	const count = 20_000
	l := NewTenantLog()
	var appended atomic.Int64
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for n := int64(0); n < count; n = appended.Load() {
				if node, _ := l.Find(fmt.Append(nil, n-1)); n > 0 && (node == nil || node.Name != fmt.Sprint((n-1)%200)) {
					t.Errorf("after its append, tenant %d has the node %v", n-1, node)
					return
				}
			}
		})
	}
	for i := range count {
		l.Append(fmt.Append(nil, i), fmt.Sprint(i%200))
		appended.Add(1)
	}
	readers.Wait()
}

func TestNodesAreLimited(t *testing.T) {
	l := NewTenantLog()
	for i := range MaxTenantNodes {
		l.Append([]byte("acme"), fmt.Sprint(i))
	}
	if l.Append([]byte("acme"), "another") || !l.Append([]byte("acme"), "7") || l.Len() != MaxTenantNodes+1 {
		t.Errorf("the log has %d entries; want a further node refused, and a known one accepted", l.Len())
	}
}
