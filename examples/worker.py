import json
import traceback

if __name__ == "__main__":  # multiprocessing may import this file again
    with open(3, "rb") as jobs, open(4, "w") as replies:

        def send(**reply: object) -> None:
            print(json.dumps(reply, allow_nan=False), file=replies, flush=True)

        # Load your model here.
        send(ready=True)
        for job in map(json.loads, jobs):
            try:
                words = job["arguments"]["text"].split()
                send(id=job["id"], result={"words": len(words)})
            except Exception:
                send(id=job["id"], error=traceback.format_exc())
