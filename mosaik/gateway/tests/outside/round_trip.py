"""Places an order through the generated Python client in the working directory, and prints the order that comes back."""

import datetime
import json
import sys
import uuid

sys.path.insert(0, ".")

from shop_client import Client
from shop_client.api.shop import shop_stock_get_item, shop_stock_page, shop_stock_put_item
from shop_client.api.till import till_order, till_place, till_withdraw
from shop_client.api.trades import trades_page, trades_publish, trades_publish_batch
from shop_client.models import OrderInput, TillOrderBody, TillPlaceBody, TillWithdrawBody, TradeInput

client = Client(sys.argv[1])
MOST = str(2**64 - 1)
given = OrderInput(id=uuid.uuid4(), cents=MOST, placed=datetime.datetime(2027, 1, 1, tzinfo=datetime.UTC).isoformat())
assert till_place.sync_detailed(client=client, body=TillPlaceBody(given)).status_code == 200
order = till_order.sync(client=client, body=TillOrderBody())
assert (order.id, order.cents) == (given.id, MOST), order
assert datetime.datetime.fromisoformat(order.placed) == datetime.datetime.fromisoformat(given.placed), order

refusal = till_withdraw.sync(client=client, body=TillWithdrawBody(cents=MOST))
assert (refusal.outcome, refusal.error.missing) == ("ran", MOST), refusal

published = trades_publish.sync_detailed(client=client, body=TradeInput(market="ETH/USD", cents=MOST))
assert published.status_code == 200, published
oldest = trades_page.sync(client=client, key=["ETH/USD"]).datums[0].value
assert oldest.cents == MOST, oldest

batch = trades_publish_batch.sync(client=client, body=[TradeInput(market="BTC", cents=cents) for cents in "12"])
assert [datum.position for datum in trades_page.sync(client=client, last=2).datums] == batch.positions, batch
assert trades_page.sync(client=client, since="2001-01-01T00:00:00+01:00").datums[0].value.cents == MOST

key = str(given.id)
assert shop_stock_put_item.sync_detailed(key, client=client, body="1", if_none_match="*").status_code == 200
etag = shop_stock_get_item.sync_detailed(key, client=client).headers["ETag"]
statuses = [shop_stock_put_item.sync_detailed(key, client=client, body=MOST, if_match=etag).status_code for _ in range(2)]
assert statuses == [200, 412], statuses
assert (key, MOST) in [(item.key, item.value) for item in shop_stock_page.sync(client=client).items]
print(json.dumps([order.to_dict(), oldest.to_dict()]))
