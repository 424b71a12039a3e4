//! The program of the image `mqtt-bridge`.

fn main() {
    mqtt_bridge::run();
}
