package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const triesTimeout = 90 * time.Second

// shareGroupScenarios returns the scenarios for the share consumer of franz-go.
func shareGroupScenarios() []scenario {
	return []scenario{{"a released record waits longer each time and becomes a dead letter", releaseAll}}
}

func releaseAll(s *suite) {
	topic, records := s.newTopic(1, nil), numbered(3)
	target, seeds := "dlq."+topic, kgo.SeedBrokers(addresses(s.bootstrap)...)
	s.createAndWait(target, 1, map[string]string{"errors.deadletterqueue.group.enable": "true"})
	admin := must(kgo.NewClient(seeds))
	defer admin.Close()
	request := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: topic,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: pointer("earliest")},
			{Name: "errors.deadletterqueue.topic.name", Value: &target},
			{Name: "chronos.share.retry.backoff.ms", Value: pointer("1000")},
			{Name: "chronos.share.retry.backoff.jitter", Value: pointer("0")},
		},
	}}}
	do(kerr.ErrorForCode(must(request.RequestWith(asking(), admin)).Resources[0].ErrorCode))
	s.write(topic, records, writing{})
	consumer := must(kgo.NewClient(seeds, kgo.ShareGroup(topic), kgo.ConsumeTopics(topic)))
	defer consumer.Close()
	arrivals := map[string][]int64{}
	waitWithin(triesTimeout, "all records are given up", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		for _, r := range consumer.PollFetches(ctx).Records() {
			arrivals[string(r.Value)] = append(arrivals[string(r.Value)], nowMS())
			r.Ack(kgo.AckRelease)
		}
		do(consumer.FlushAcks(asking()))
		return s.offset(target, latest) >= int64(len(records))
	})
	for _, value := range values(records) {
		var times []int64
		for _, at := range arrivals[value] {
			times = append(times, at-arrivals[value][0])
		}
		fmt.Printf("tries of %s in ms: %v\n", value, times)
		equal("tries of "+value, len(times), 5)
		for i := 1; i < len(times); i++ {
			check(times[i]-times[i-1] >= 1000<<(i-1), "wait %d of %s is too short", i, value)
		}
	}
	equalLists("dead letters", slices.Sorted(slices.Values(values(s.readAll(target, reading{})))), values(records))
}
