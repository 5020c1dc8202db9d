package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// runShareWorker runs a share consumer that share_groups/clients.py controls.
func runShareWorker(bootstrap, name string) {
	acks := map[string]kgo.AckStatus{"ACCEPT": kgo.AckAccept, "RELEASE": kgo.AckRelease}
	report := kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
		if results.Ok() {
			fmt.Println("confirmed")
		} else {
			fmt.Println("refused", results.Error())
		}
	})
	connect := func() *kgo.Client {
		return must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ShareGroup(name), kgo.ConsumeTopics(name), report))
	}
	consumer := connect()
	for {
		fetches := consumer.PollFetches(context.Background())
		// franz-go does not adopt the id of a topic that was created again, and its README advises a new client.
		// PurgeTopicsFromClient is not enough: a later poll can repeat the error, and a second purge drops acknowledgements.
		if errors.Is(fetches.Err(), kerr.UnknownTopicID) {
			consumer.Close()
			consumer = connect()
			continue
		}
		for _, r := range fetches.Records() {
			fmt.Println("record", string(r.Value), r.DeliveryCount())
			var answer string
			must(fmt.Scanln(&answer))
			ack, isKnown := acks[answer]
			if !isKnown {
				consumer.Close()
				return
			}
			r.Ack(ack)
		}
		do(consumer.FlushAcks(context.Background()))
	}
}
