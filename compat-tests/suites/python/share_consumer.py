"""A share consumer that share_groups/clients.py controls: share_consumer.py BOOTSTRAP NAME"""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, name = sys.argv[1:]
with ShareConsumer({"bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit", "log_level": 3}) as consumer:
    consumer.subscribe([name])
    while True:
        records = consumer.poll(1.0)
        for record in records:
            print("record", record.value().decode(), record.delivery_count(), flush=True)
            consumer.acknowledge(record, AcknowledgeType[input()])
        if records:
            errors = [error for error in consumer.commit_sync().values() if error]
            print(f"refused {errors}" if errors else "confirmed", flush=True)
