// Decodes the binary uplinks of a climate sensor. POST /decode takes hexadecimal text and responds with JSON.
//
// Each reading has four bytes: the temperature in 0.01 °C (signed, big-endian), the humidity in 0.5 %, and the battery
// level in %.

const READING_SIZE = 4;

function decode(hex) {
  if (hex.length === 0 || hex.length % (2 * READING_SIZE) !== 0 || /[^0-9a-f]/i.test(hex)) {
    throw new RangeError(`the body must have ${2 * READING_SIZE} hexadecimal digits per reading`);
  }
  const view = new DataView(Uint8Array.from(hex.match(/../g), (digits) => parseInt(digits, 16)).buffer);
  return Array.from({ length: view.byteLength / READING_SIZE }, (_, index) => ({
    celsius: view.getInt16(index * READING_SIZE) / 100,
    humidity: view.getUint8(index * READING_SIZE + 2) / 2,
    battery: view.getUint8(index * READING_SIZE + 3),
  }));
}

async function respond(request) {
  const { pathname } = new URL(request.url);
  if (pathname === "/healthz") {
    return new Response("ok\n");
  }
  if (pathname !== "/decode" || request.method !== "POST") {
    return new Response("use POST /decode\n", { status: 404 });
  }
  const hex = (await request.text()).trim();
  try {
    const readings = decode(hex);
    console.log(`decoded ${readings.length} readings`);
    return Response.json(readings);
  } catch (error) {
    if (!(error instanceof RangeError)) {
      throw error;
    }
    return new Response(`${error.message}\n`, { status: 400 });
  }
}

addEventListener("fetch", (event) => event.respondWith(respond(event.request)));
